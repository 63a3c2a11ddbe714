"""Words in many scripts, for the tests of `search`."""

# ruff: noqa: RUF001

import random
from typing import Literal

FORMS: list[Literal["NFC", "NFD", "NFKC", "NFKD"]] = ["NFC", "NFD", "NFKC", "NFKD"]
SPACED = [
    "invoice down not Shipping e-mail O'Brien can't 1042 ﬁle",
    "Straße Müller Łódź café İstanbul Işık smørrebrød l'été",
    "Việt người đường",
    "заказ Мой пришёл Україна",
    "Ελληνικά λόγος ΟΔΟΣ",
    "Հայերեն գիրք",
    "ქართული წიგნი",
    "שָׁלוֹם חשבונית",
    "فاتورة مَدْرَسَة أحمد می\u200cخواهم",
    "हिन्दी किताब ज़रूर",
    "বাংলা কোথায়",
    "தமிழ் கொடு",
    "አማርኛ ሰላም",
]
UNSPACED = [
    "客户 要求 退款 𠮷野家",
    "東京都 の 天気 がっこう サーバー 人々",
    "서버 다운 되었습니다",
    "สวัสดี ครับ น้ำ ที่นี่",
    "ສະບາຍດີ ຂອບໃຈ",
    "សួស្តី ខ្មែរ",
    "မြန်မာ ကျေးဇူး",
]
SEPARATORS = [" ", " ", ", ", "\n", "_", "🔥", "€", "/", "\u3000", "（", "。", "\xa0"]
SAME = [
    *(("ﬁle", "file"), ("ＡＢＣ１", "abc1"), ("in\xadvoice", "invoice"), ("𝐁𝐨𝐥𝐝", "bold"), ("STRASSE", "Straße")),
    *(("e-mail", "email"), ("e\u2011mail", "e-mail"), ("O’Brien", "obrien"), ("Việt", "viet"), ("İzmir", "izmir")),
    *(("ΟΔΟΣ", "οδός"), ("ещё", "еще"), ("за\u0301мок", "замок"), ("שָׁלוֹם", "שלום"), ("مَدْرَسَة", "مدرسه")),
    *(("أحمد", "احمد"), ("كتـاب", "کتاب"), ("٤٢", "42"), ("می\u200cخواهم", "میخواهم"), ("क्\u200dष", "क्ष")),
    *(("ｻｰﾊﾞｰ", "サーバー"), ("⽇本", "日本"), ("葛\U000e0100城", "葛城"), ("㍿", "株式会社"), ("m²", "m2")),
]
DIFFERENT = [
    *(("мой", "мои"), ("कल", "काल"), ("दिन", "दीन"), ("कर्म", "करम"), ("কাল", "কল"), ("பல்", "பல"), ("படம்", "பாடம்")),
    *(("ข้าว", "ขาว"), ("ป่า", "ปา"), ("ไม่", "ไม้"), ("ดี", "ดู"), ("かき", "かぎ"), ("バン", "パン"), ("ビル", "ビール")),
    *(("산", "사"), ("東京", "京東"), ("ເຂົ້າ", "ເຂົາ"), ("cop", "сор"), ("not", "note")),
]


def drawn_text(rng: random.Random) -> tuple[str, list[str]]:
    """Draw a text in two scripts, and return it with its words."""
    text, words = "", []
    for script in rng.sample([*SPACED, *UNSPACED], 2):
        for word in rng.choices(script.split(), k=rng.randint(1, 3)):
            text += word + ("" if script in UNSPACED else rng.choice(SEPARATORS))
            words.append(word)
    return text, words
