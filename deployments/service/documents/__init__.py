"""The objects that the API answers with, and the code that fills them."""
