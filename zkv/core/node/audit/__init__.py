"""The events about tenants in the audit log (rule 124).

`reach` finds the tenants of a request, `tenant_log` forms the events, and `node_audit` adds what only a node knows.
"""
