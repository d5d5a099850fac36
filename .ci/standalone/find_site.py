"""Write the address of this repository's GitHub Pages into a module, if it has the guest page.

The release workflow passes the path of `node/storage/release_site.py`. Without such a site, the
module stays as it is, and the workflow shows a warning.
"""

import json
import os
import sys
from http.client import HTTPException
from pathlib import Path
from urllib.request import Request, urlopen

from node.errors import OperatorError
from node.network.site_link import API_VERSION
from node.storage.internet import InternetOptions

TIMEOUT_SECONDS = 30


def find_site() -> str:
    """Return the address that GitHub reports, once the page for phones has loaded from there."""
    url = f"{os.environ['GITHUB_API_URL']}/repos/{os.environ['GITHUB_REPOSITORY']}/pages"
    request = Request(url, headers={"Authorization": f"Bearer {os.environ['GH_TOKEN']}"})  # noqa: S310
    with urlopen(request, timeout=TIMEOUT_SECONDS) as reply:  # noqa: S310
        site = InternetOptions(site=json.load(reply).get("html_url") or "").validated().site
    with urlopen(f"{site.rstrip('/')}/{API_VERSION}/", timeout=TIMEOUT_SECONDS) as page:  # noqa: S310
        if b'<html lang="en" data-site>' not in page.read():
            raise OperatorError(f"{site} does not have the page for phones")
    return site


try:
    address = find_site()
except (OSError, ValueError, HTTPException, OperatorError) as error:
    sys.stdout.write(f"::warning::No site is built in: {error}\n")
else:
    Path(sys.argv[1]).write_text(f"SITE = {address!r}\n", "utf-8")
    sys.stdout.write(f"The built-in site is {address}\n")
