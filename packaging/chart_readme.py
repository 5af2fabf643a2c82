#!/usr/bin/env python3
"""Prints the chart's README for readers who have the published chart and no clone.

    packaging/chart_readme.py VERSION REPOSITORY [SOURCE_URL]

With SOURCE_URL, the repository on GitHub, links to the manual lead there. Otherwise only their text stays.
"""

import re
import sys
from pathlib import Path

README = Path(__file__).resolve().parents[1] / "helm/README.md"


def rewrite(text: str, version: str, repository: str, source: str = "") -> str:
    """Exits if the text no longer has a passage that needs replacing."""
    chart = f"oci://{repository}/charts/redlockd --version {version}"
    tag = version.replace("+", "_")
    download = f"""## Download it

The commands on this page use files of the chart, so unpack it into `./redlockd`:

```sh
helm pull {chart} --untar
```

Where the manual names the chart `./helm`, write `./redlockd`.

"""
    own_image = (
        "If you have ever set `image.repository` or `image.tag`, the gateways keep that image. "
        f"To change to the published one, add `--set image.repository={repository},image.tag=`.\n\n"
    )
    for pattern, replacement in [
        (r"^The image is not published.*\n\n", ""),
        (r"^docker build .*\nkind load .*\n", ""),
        (r" --set image\.(repository|tag)=\S+", ""),
        (r'"\$\{IMAGE:-redlockd\}:[^"]+"', f"{repository}:{tag}"),
        # Messages about the download must not reach the pipe to kubectl.
        (r"(?<=^helm template redlockd )\./helm", "./redlockd"),
        (r"(?<= )\./helm\b", chart),
        (r"(?<= )helm/", "redlockd/"),
        (r"\[([^]]+)\]\(\.\./([^)]+)\)", rf"[\1]({source}/blob/v{version}/\2)" if source else r"\1"),
        (r"^(?=## Try it$)", download),
        (r"^(?=Read the \[?upgrade notes)", own_image),
    ]:
        text, count = re.subn(pattern, replacement, text, flags=re.MULTILINE)
        if count == 0:
            sys.exit(f"{README} has nothing that matches {pattern}. Adapt {__file__} to its new text.")
    return text


if __name__ == "__main__":
    print(rewrite(README.read_text(), *sys.argv[1:]), end="")
