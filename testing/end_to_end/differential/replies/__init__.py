"""Comparisons of the replies that programs parse: error texts, and the fields and types of diagnostic commands."""
