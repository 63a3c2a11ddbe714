"""Reads amounts of money as spreadsheets save them: `$4.50`, `-4,50 €`, `CHF 4.50-` or `(1.25)`."""

import re
import unicodedata
from typing import Final, NamedTuple

# Other letters are refused, because they can change the amount, as in `4.5k`, `2 M€` and `1.25 CR`.
_CODES: Final = """AED AFN ALL AMD ANG AOA ARS AUD AWG AZN BAM BBD BDT BGN BHD BIF BMD BND BOB BRL BSD BTN BWP BYN BZD
    CAD CDF CHF CLP CNY COP CRC CUP CVE CZK DJF DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS GIP GMD GNF GTQ GYD HKD
    HNL HRK HTG HUF IDR ILS INR IQD IRR ISK JMD JOD JPY KES KGS KHR KMF KPW KRW KWD KYD KZT LAK LBP LKR LRD LSL LYD MAD
    MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MYR MZN NAD NGN NIO NOK NPR NZD OMR PAB PEN PGK PHP PKR PLN PYG QAR RON
    RSD RUB RWF SAR SBD SCR SDG SEK SGD SHP SLE SOS SRD SSP STN SYP SZL THB TJS TMT TND TOP TRY TTD TWD TZS UAH UGX USD
    UYU UZS VES VND VUV WST XAF XCD XOF XPF YER ZAR ZMW ZWG"""
_SIGNS: Final = "A$ AU$ C$ CA$ HK$ MX$ NT$ NZ$ R$ S$ US$ CN¥ JP¥ Fr Ft Kč kr lei R RM Rp Rs TL zł лв 円 元"
_CURRENCIES: Final = frozenset((*_CODES.split(), *_SIGNS.split()))
_SPELLINGS: Final = str.maketrans({"\u2212": "-", "\u2013": "-", "\u200e": None, "\u200f": None})
# A point after a letter ends an abbreviation, as in `Fr.4.50`. Any other one before a digit begins the number.
_PARTS: Final = re.compile(r"([^0-9]*?)((?:(?<![^\W\d])[.,])?[0-9](?:.*[0-9])?)(?:[.,]--?)?([^0-9]*)")
_PLAIN: Final = re.compile(r"-?(?!0[0-9])[0-9](?:[0-9.,]*[0-9])?")  # a shortcut for the usual cell
_CURRENCY: Final = re.compile(r"[^-+()\s]+")
_NEGATIVE: Final = (("-", ""), ("", "-"), ("(", ")"))  # the signs before and after the digits
_POSITIVE: Final = (("", ""), ("+", ""))
_CHARACTERS_MAX: Final = 200


class Amount(NamedTuple):
    """The parts of a cell. `number` has its digits and marks, and a minus sign. `currency` can be empty."""

    number: str
    currency: str


def split_amount(text: str) -> Amount:
    """Take the currency, the signs and any leading zeros from a number. Raises ValueError for other additions."""
    if _PLAIN.fullmatch(text):
        return Amount(text, "")
    text = text.translate(_SPELLINGS)
    if not re.search("[0-9]", text) and re.search(r"[^-+()\s.,]", text):
        text = text.replace("-", "0", 1)  # the accounting format shows zero as `$ -`
    parts = _PARTS.fullmatch(text) if len(text) <= _CHARACTERS_MAX else None
    if parts is None:
        raise ValueError(text)
    before, digits, after = parts.groups()
    currencies = [name.removesuffix(".") for name in _CURRENCY.findall(f"{before} {after}")]
    signs = tuple("".join(_CURRENCY.sub("", side).split()) for side in (before, after))
    if len(currencies) > 1 or not all(map(_is_currency, currencies)) or signs not in (*_NEGATIVE, *_POSITIVE):
        raise ValueError(text)
    digits = re.sub(r"^0+(?=[0-9])", "", digits)
    return Amount(f"-{digits}" if signs in _NEGATIVE else digits, "".join(currencies))


def _is_currency(name: str) -> bool:
    return name in _CURRENCIES or (len(name) == 1 and unicodedata.category(name) == "Sc")
