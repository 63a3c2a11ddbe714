"""The crossed load through Redis and MongoDB gateways."""
