"""What marks a harmful request. The fork server of a cluster imports this, and must not import Ray."""

KILLING_STEPS = 13  # a request with so many ends the process each time
LOSING_STEPS = 17  # with so many it loses the device, once
