"""The pod beside a RayService that hands GPUs from one Ray cluster to the next during an upgrade."""
