//! The allocator of the server binary.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_malloc, mi_realloc, mi_zalloc};
use mimalloc::MiMalloc;

/// The alignment that `malloc` guarantees for a block of at least this size.
const MALLOC_ALIGNMENT: usize = 16;

/// mimalloc, which is asked for an alignment only if it would not provide that alignment anyway.
///
/// [`MiMalloc`] always asks. That costs more instructions, and can pad a block whose size is not a power of two.
pub struct Allocator;

const fn is_aligned_by_malloc(size: usize, alignment: usize) -> bool {
    alignment <= MALLOC_ALIGNMENT && alignment <= size
}

// SAFETY: every block comes from mimalloc with the layout's alignment, and mimalloc frees and resizes any of its blocks.
// Each method passes on the guarantees of its own caller.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_aligned_by_malloc(layout.size(), layout.align()) {
            return unsafe { mi_malloc(layout.size()).cast() };
        }
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_aligned_by_malloc(layout.size(), layout.align()) {
            return unsafe { mi_zalloc(layout.size()).cast() };
        }
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if is_aligned_by_malloc(size, layout.align()) {
            return unsafe { mi_realloc(block.cast(), size).cast() };
        }
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
