"""Makes stored data consistent again after a recovery has given up rows.

Large values, Redis keys, jobs and collections consist of several rows. What has lost a needed row is deleted and
listed. Rows that follow from others, such as index entries and counts, are written again.

All operations are generators of requests. They keep no state of their own, so they can be repeated. Clients may use the
data meanwhile: an operation finds faults on a snapshot, or requires the versions that it has read.

Begin with `tables`.
"""
