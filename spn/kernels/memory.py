"""Ownership of C memory."""

from typing import Any

import cython
from cython import (
    NULL,
    address,
    bint,
    cast,
    cclass,
    cfunc,
    exceptval,
    final,
    inline,
    nogil,
    p_char,
    p_void,
    pointer,
    sizeof,
)
from cython.cimports.libc.stdlib import calloc, free, realloc
from cython.cimports.libc.string import memcpy
from cython.cimports.spn.kernels.common import PADDING, Index
from cython.cimports.spn.kernels.state import Buffer


@final
@cclass
class Arena:
    """Zero-filled allocations that live as long as this object.

    Each array is a separate allocation, so that AddressSanitizer can check its bounds.
    """

    blocks: Buffer

    @cfunc
    @exceptval(check=True)
    def allocate(self, count: Index, item_size: Index) -> p_void:
        """Return zeroed memory that the arena owns, or raise MemoryError."""
        block = calloc(max(1, count * item_size + PADDING), 1)
        if block == NULL or not append_bytes(address(self.blocks), address(block), sizeof(p_void)):
            free(block)
            raise MemoryError
        return block

    def __dealloc__(self) -> None:
        for i in range(self.blocks.size // sizeof(p_void)):
            free(cast(pointer[p_void], self.blocks.data)[i])
        free(self.blocks.data)


@cfunc
@nogil
@exceptval(check=False)
def resize_buffer(buffer: pointer[Buffer], size: Index) -> bint:
    """Set the size, which may move the contents. Return False if memory runs out."""
    if size > buffer.capacity:
        capacity = max(size, 2 * buffer.capacity)
        data = realloc(buffer.data, capacity)
        if data == NULL:
            return False
        buffer.data = cast(p_char, data)
        buffer.capacity = capacity
    buffer.size = size
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def append_bytes(buffer: pointer[Buffer], data: p_void, size: Index) -> bint:
    """Append to a growable buffer. Return False if allocation fails."""
    if not resize_buffer(buffer, buffer.size + size):
        return False
    if size > 0:
        memcpy(buffer.data + buffer.size - size, data, size)
    return True


@cfunc
@exceptval(check=True)
def array_data(array: Any, item_size: Index) -> p_void:
    """Return the address of a NumPy array, which the caller must keep alive."""
    if array.itemsize != item_size or not array.flags.c_contiguous:
        raise TypeError("the array does not have the layout of its C type")
    return cast(p_void, cast(cython.size_t, array.ctypes.data))
