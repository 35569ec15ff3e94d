"""Fills the small gaps in the heap before the snapshot. The allocator reuses such gaps first, so a
few allocations would otherwise change many scattered pages, which the host must then restore."""

import gc
from collections.abc import Callable
from functools import partial

# The C library's allocator rounds a block to this size, after adding its own header.
ALIGNMENT, BLOCK_HEADER = 16, 4
# It has one list of gaps for each smaller block size, and takes the best fit for larger blocks.
SMALL = 256
# A gap of this size is left open, because allocations in it are adjacent anyway.
LARGE_GAP = 16 << 10
# Ends the search with an allocator that never returns adjacent blocks.
MAX_BLOCKS = 100_000

_filling: list[list[object]] = []


def _fill(size: int, allocate: Callable[[], object]) -> None:
    """Keeps blocks of one size until the allocator takes them from a large gap."""
    blocks: list[object] = []
    adjacent = 0
    while adjacent * size < LARGE_GAP and len(blocks) < MAX_BLOCKS:
        block = allocate()
        adjacent = adjacent + 1 if blocks and id(block) - id(blocks[-1]) == size else 0
        blocks.append(block)
    del blocks[len(blocks) - adjacent :]
    _filling.append(blocks)


def fill_gaps() -> None:
    # A collection also empties the interpreter's own lists of free objects.
    gc.collect()
    overhead = b"".__sizeof__() + BLOCK_HEADER
    for size in (1024, *range(SMALL, ALIGNMENT, -ALIGNMENT)):
        _fill(size, partial(bytes, size - overhead))
    _fill(ALIGNMENT, object)
