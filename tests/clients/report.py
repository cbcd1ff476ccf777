"""The report of `millstream bench`, in a browser: what people look at is drawn, not only written."""

import html
import re
import subprocess

from broker import BINARY
from clients import Failed

TIMEOUT_SECONDS = 180
# The curves of latencies, the heat map, throughput and lag.
PICTURES_MIN = 4
PHONE_PIXELS = 360


def shown(page):
    """The document after the browser has run its scripts."""
    browser = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", "--enable-logging=stderr"]
    ran = subprocess.run(
        [*browser, f"--user-data-dir={page.parent / 'browser'}", "--dump-dom", f"file://{page}"],
        capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False,
    )
    complaints = [line for line in ran.stderr.splitlines() if "CONSOLE" in line]
    if ran.returncode or complaints:
        raise Failed(f"the browser says: {complaints or ran.stderr[-800:]}")
    return ran.stdout


def drawn(broker, directory):
    """Measures for a second, and reads the page as the browser has made it."""
    page = directory / "report.html"
    bench = [BINARY, "bench", "--bootstrap", broker.bootstrap, "--warm-up", "0", "--duration", "2"]
    ran = subprocess.run(
        [*bench, "--rate", "2000", "--html", page],
        capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False,
    )
    if ran.returncode:
        raise Failed(f"millstream bench: {ran.stderr}")
    document = shown(page)
    pictures = re.findall(r"<svg.*?</svg>", document, re.DOTALL)
    whole = [picture for picture in pictures if re.search(r"<(path|rect|polyline|circle)", picture)]
    if len(whole) < PICTURES_MIN or "NaN" in document:
        raise Failed(f"{len(whole)} of {len(pictures)} pictures have anything in them")
    # The browser's window cannot be as narrow as a phone, but a frame can.
    phone, measure = directory / "phone.html", "document.title = this.contentDocument.documentElement.scrollWidth"
    content = html.escape(page.read_text())
    phone.write_text(f'<iframe width={PHONE_PIXELS} onload="{measure}" srcdoc="{content}"></iframe>')
    if (width := int(re.search(r"<title>(\d+)<", shown(phone))[1])) > PHONE_PIXELS:
        raise Failed(f"the page is {width} pixels wide on a screen of {PHONE_PIXELS}")
    return f"{len(whole)} pictures"
