"""Text search with `$text`, compatible with MongoDB's text indexes of version 3.

A term is the stem of a word, without case and diacritics. `words` makes terms with the stemmers of `languages`.
`fields` finds the indexed strings of a document and scores their terms. `search` parses and tests `$text` and the
text of a search box, as `clauses`. `scores` provides `{$meta: "textScore"}`, and `ranking` finds the best
documents from index entries. `zkv.documents.search` has the words of a search box. Begin with `search`.
"""
