"""What all model families have in common. `architectures.make_family` makes one."""
