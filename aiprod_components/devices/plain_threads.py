"""Keep PyTorch from starting an OpenMP pool in a helper thread. It would compete with that of the thread that computes."""

import threading

import torch

_starting = threading.Lock()


def take_one_core() -> None:
    """Set PyTorch's threads to one, for this thread alone.

    `set_num_threads` also sets the count with which new threads begin. So a thread that ends at once sets that back.
    """
    with _starting:
        usual = torch.get_num_threads()
        if usual == 1:
            return
        torch.set_num_threads(1)
        restoring = threading.Thread(target=torch.set_num_threads, args=(usual,))
        restoring.start()
        restoring.join()
