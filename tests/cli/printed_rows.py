"""Reads the tables that commands print, regardless of the widths of their columns."""

import re


def rows_in(text):
    """Return the lines that are not blank, with ` | ` between the cells that are not empty."""
    return [re.sub(r" {2,}", " | ", line.strip()) for line in text.splitlines() if line.strip()]
