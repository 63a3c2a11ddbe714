"""Pictures as SVG. The tour and the course need no plotting library, so they work after a plain installation."""

from html import escape
from pathlib import Path
from typing import Final

INK: Final = "#222"
COLOURS: Final = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#f0e442", "#555")  # Okabe and Ito
_LINE_HEIGHT: Final = 1.2


class Picture:
    """Shapes on a white ground. The origin is at the top left."""

    def __init__(self, width: int, height: int) -> None:
        self._parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
            f'viewBox="0 0 {width} {height}" font-family="sans-serif">'
        ]
        self.box(0, 0, width, height, "white")

    def add(self, element: str, content: str = "", **attributes: float | str) -> None:
        """Add an element. An underscore in the name of an attribute stands for a hyphen."""
        texts = {name: text if isinstance(text, str) else f"{round(text, 1):g}" for name, text in attributes.items()}
        listed = " ".join(f'{name.replace("_", "-")}="{escape(text)}"' for name, text in texts.items())
        self._parts.append(f"<{element} {listed}>{escape(content)}</{element}>")

    def box(self, x: float, y: float, width: float, height: float, colour: str) -> None:
        """Add a filled rectangle."""
        self.add("rect", x=x, y=y, width=width, height=height, fill=colour)

    def line(self, points: list[tuple[float, float]], colour: str, *, is_dashed: bool = False) -> None:
        """Add a line through the points."""
        listed = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
        dashes = "5 4" if is_dashed else "none"
        self.add("polyline", points=listed, fill="none", stroke=colour, stroke_width=1.3, stroke_dasharray=dashes)

    def text(self, x: float, y: float, text: str, size: int = 13, anchor: str = "middle", *, turn: int = 0) -> None:
        """Add lines of text, centred vertically at `y`. `anchor`: start, middle or end. `turn`: degrees, clockwise."""
        lines = text.splitlines()
        turned = {"transform": f"rotate({turn} {x:.1f} {y:.1f})"} if turn else {}
        for number, line in enumerate(lines):
            baseline = y + size * (0.35 + _LINE_HEIGHT * (number - (len(lines) - 1) / 2))
            self.add("text", line, x=x, y=baseline, font_size=size, text_anchor=anchor, fill=INK, **turned)

    def save(self, path: Path) -> None:
        """Write the file."""
        path.write_text("\n".join([*self._parts, "</svg>\n"]), encoding="utf-8")
