"""Make PyTorch's CPU operations use a single core when a helper thread calls them.

Otherwise each helper thread would start its own OpenMP pool, which competes with the pool of the main compute thread.
"""

import threading

import torch

_starting = threading.Lock()  # one thread at a time changes and restores the process-wide default


def make_thread_use_one_core() -> None:
    """Set PyTorch's thread count to one, for the calling thread only.

    `set_num_threads` changes the count of the calling thread, but also the default for new threads. To restore only the
    default, this function calls `set_num_threads` again, in a short-lived thread.
    """
    with _starting:
        usual = torch.get_num_threads()
        if usual == 1:
            return
        torch.set_num_threads(1)
        restoring = threading.Thread(target=torch.set_num_threads, args=(usual,))
        restoring.start()
        restoring.join()
