"""HTTP, sockets and TLS for Python's libraries, implemented with the host's interfaces."""
