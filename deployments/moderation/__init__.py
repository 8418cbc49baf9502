"""The deployment `moderator`, which answers the checks of all families' plans."""
