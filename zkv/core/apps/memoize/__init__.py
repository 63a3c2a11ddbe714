"""The rules of cached results.

Begin with `entry`, which decides who computes a missing result and may store it. `groups` and `deletion` invalidate
many results, and `groupings` lets releases agree on the groups. `sources` ties a result to those from which it was
computed, and `tenants` adds what a function that is `per_tenant` needs.
"""
