"""Gives every benchmarked program equally warm memory."""
import os, tempfile, time

MIB_OF_ONES = b"\xff" * (1 << 20)

# A virtual machine returns memory to its host about two seconds after it is freed, which slows down the process that is running then.
GIVEN_BACK_SECONDS = 2.5


def touch(directory, length):
    """Writes and deletes a file of twice `length` bytes, so that the next writer of `length` bytes gets recently used memory.

    The first write to memory that the host has reclaimed is slow: 4 GiB take 0.7 s after this call, and 6 s after a ten-second pause.
    Call this before each program's run, after deleting the files of the previous one.
    """
    if length == 0:
        return
    time.sleep(GIVEN_BACK_SECONDS)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(2 * length >> 20):
            file.write(MIB_OF_ONES)
