"""Text search: the terms of documents, `$text`, and the scores of MongoDB's text indexes of version 3."""
