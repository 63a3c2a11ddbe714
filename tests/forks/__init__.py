"""A fork server, which starts the processes of test clusters without their imports."""
