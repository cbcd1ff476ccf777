"""The report of `millstream bench`, in a browser: what people look at is drawn, not only written."""

import html
import json
import re
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import benchmarks
from broker import Broker
from clients import Failed

TIMEOUT_SECONDS = 180
# The curves of latencies, the heat map, throughput and lag.
PICTURES_MIN = 4
PHONE_PIXELS = 360
MISSED, MET = "ack.p50<0.001ms", "e2e.max<600s"
NAMES = {kind: f'</script><u id="{kind}">&amp;]]>' for kind in ("scenario", "load", "phase", "event")}
SCENARIO = """
name: {scenario}
warm-up: 0s
objectives: [{met}]
loads:
  {load}: {{rate: 200, partitions: 2, producers: 2, consumers: 2}}
phases:
  - {{name: calm, duration: 2s}}
  - {{name: {phase}, duration: 2s, rate: 2x, objectives: [{missed}]}}
events:
  - {{at: 0s, name: {event}, run: sleep 1}}
""".format(met=MET, missed=MISSED, **{kind: json.dumps(name) for kind, name in NAMES.items()})
# The page draws a load's details when they are opened.
UNFOLD = """<script type="module">
for (const it of document.querySelectorAll("details")) { it.open = true; it.dispatchEvent(new Event("toggle")); }
</script>"""
# For each verdict: the page's headline, and the element in a JUnit test case.
HEADLINES = {"failed": "✗ Failed", "unknown": "? Could not be judged"}
OUTCOMES = {"passed": "system-out", "failed": "failure", "unknown": "error"}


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
    benchmarks.result("--bootstrap", broker.bootstrap, "--warm-up", 0, "--duration", 2, "--rate", 2000, "--html", page)
    return check_layout(page, shown(page))


def check_layout(page: Path, document: str) -> str:
    pictures = re.findall(r"<svg.*?</svg>", document, re.DOTALL)
    whole = [picture for picture in pictures if re.search(r"<(path|rect|polyline|circle)", picture)]
    if len(whole) < PICTURES_MIN or "NaN" in document:
        raise Failed(f"{len(whole)} of {len(pictures)} pictures have anything in them")
    # The browser's window cannot be as narrow as a phone, but a frame can.
    phone, measure = page.parent / "phone.html", "document.title = this.contentDocument.documentElement.scrollWidth"
    content = html.escape(page.read_text())
    phone.write_text(f'<iframe width={PHONE_PIXELS} onload="{measure}" srcdoc="{content}"></iframe>')
    if (width := int(re.search(r"<title>(\d+)<", shown(phone))[1])) > PHONE_PIXELS:
        raise Failed(f"the page is {width} pixels wide on a screen of {PHONE_PIXELS}")
    return f"{len(whole)} pictures"


def check_junit(file: Path, result: dict) -> None:
    (suite,), (miss,) = ElementTree.parse(file).getroot(), result["parts"][0]["phases"][1]["judgements"]
    found = {(case.get("classname"), case.get("name")): case[0].tag for case in suite}
    expected = {
        (NAMES["scenario"], MET): OUTCOMES["passed"],
        (NAMES["scenario"], f"phase {NAMES['phase']}: {MISSED}"): OUTCOMES[miss["verdict"]],
        ("run", "verdict"): OUTCOMES[result["verdict"]],
    }
    counts = [len(suite.findall(path)) for path in ("testcase", "*/failure", "*/error")]
    if found != expected or counts != [int(suite.get(name)) for name in ("tests", "failures", "errors")]:
        raise Failed(f"the JUnit file has {found} and {suite.attrib}, and not {expected}")


def of_scenario(broker: Broker, directory: Path) -> str:
    """Phases, an event and a missed objective. The markup in their names has to stay text."""
    file, page, junit = (directory / f"scenario.{suffix}" for suffix in ("yaml", "html", "xml"))
    file.write_text(SCENARIO)
    options = ("--scenario", file, "--allow-commands", "--html", page, "--junit", junit)
    result = benchmarks.result("--bootstrap", broker.bootstrap, *options, missed=MISSED)
    benchmarks.check_counts(result["parts"][0]["loads"][0], 1200)
    page.write_text(page.read_text() + UNFOLD)
    document = re.sub(r"<script.*?</script>", "", shown(page), flags=re.DOTALL)
    if re.search(r'<u id="|undefined|\[object ', document):
        raise Failed("a name has become an element, or a value is missing")
    texts = [html.unescape(text) for text in re.findall(r">([^<]+)<", document)]
    expected = [HEADLINES[result["verdict"]], "1 of 2 met", f"✓ {MET}", "calm", NAMES["phase"], f"1. {NAMES['event']}"]
    lacking = [it for it in expected if it not in texts]
    # The scenario's own text has the names with escaped quotes, so it does not match.
    lacking += [it for it in (*NAMES.values(), f" {MISSED}") if not any(it in text for text in texts)]
    lacking += [it for it in ("phase", "phase odd", "event", "recovery") if f'class="{it}"' not in document]
    if lacking:
        raise Failed(f"the page lacks {lacking}")
    check_junit(junit, result)
    return check_layout(page, document)
