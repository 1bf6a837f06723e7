"""Reads the pages of the players' site."""

import html
import re

from nodes import REPOSITORY

EXAMPLES = REPOSITORY / "client/python/examples"


def hidden_fields(page):
    fields = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page)
    return {name: html.unescape(value) for name, value in fields}


def scores(page):
    rows = re.findall(r"<bdi>(.*?)</bdi></td>\s*<td>(.*?)</td>", page)
    return {html.unescape(name): int(points) for name, points in rows}
