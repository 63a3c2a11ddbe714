"""The HTTP API of a gateway, and the HTTP/1.1 server that the console and the course's routes also use.

Begin with `service`, which lists the routes. A request passes through these modules: `request_reader` parses it,
`connection` keeps pipelined requests in order, and `request_checks` finds the route and checks the login. The handler
then gets a `Call` (see `call`), which checks the rights on each table. The handlers are in `single_rows`,
`tables_and_lists`, `batches`, `transactions`, `locks`, `watch_events` and `health_and_metrics`. `idempotency_keys`
recognizes a repeated request, and `error_responses` chooses the status for an error.
"""
