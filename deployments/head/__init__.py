"""What the processes of a cluster ask Ray's head and Serve's controller. Requests and jobs never wait for either without a limit."""
