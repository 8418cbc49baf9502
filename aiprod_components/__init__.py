"""Everything that needs neither Ray nor a server."""

import logging

# diffusers imports xFormers wherever it is installed, and a build for another torch would warn in
# every process. Attention then does not use it, and `aiprod doctor` names the mismatch.
logging.getLogger("xformers").setLevel(logging.ERROR)
