"""Describe model families: the models that a server offers, each with its weights, limits and options.

Start with `Family` in `base.py`. `architecture.py` defines the record that connects a kind of model to its code. This
package holds what all families have in common; the code of each architecture is in `architectures/`.
"""
