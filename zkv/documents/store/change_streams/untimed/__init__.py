"""Reads changes without a common commit time, and resume tokens without a time.

`bucket_order` reads such changes. It orders the events of several buckets only where a collection gets a name
(`order_across_buckets`), and within a transaction (`transaction_order`). A stream returns to the merge by time as soon
as its shards give times. `returned_rows` lets `bucket_order` continue at a token of that merge.
`start_now` begins a stream where a seek cannot.
"""
