"""The procedural world that the miniature learns: scenes, their pictures, sounds and captions."""
