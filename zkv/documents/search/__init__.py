"""The rule of a search box: what a word is in any script, which documents a typed text finds, and in which order.

`words` splits a text by the pinned Unicode data of `table`, and `letters` normalizes each word. `vocabulary` has what
an index keeps of a document. `typed` makes clauses of a typed text, `order` puts the closest of the best results
first, and `excerpts` shows where a result has matched. `zkv.documents.text` has the rule of `$text`, and the parts that
both rules share. Begin with `words`.
"""
