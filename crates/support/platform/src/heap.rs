//! Returns freed heap memory to the system, where the allocator would keep it.
//!
//! Only the `quorate` command changes a setting of its allocator. An embedded node leaves its host's alone.

/// Size of a temporary allocation. It is smaller than the blocks that sled frees, so glibc takes it
/// from the arena instead of using mmap.
const BLOCK_BYTES: usize = 7 << 20;

/// Releases the free end of the calling thread's arena, which [`trim`] leaves.
///
/// glibc releases it only once it is twice as large as the largest block ever freed: 16 MiB with
/// sled. Allocating that much without touching it, and freeing it again, crosses that threshold.
pub fn trim_own_arena() {
    drop(std::hint::black_box([(); 3].map(|()| Vec::<u8>::with_capacity(BLOCK_BYTES))));
}

/// Releases the free pages inside all arenas. Other allocators need nothing.
pub fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        #[expect(unsafe_code, reason = "no safe binding exists")]
        // SAFETY: this is the signature in malloc.h. The call takes no pointer and is thread-safe.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        if crate::linux::is_selected() {
            malloc_trim(0);
        }
    }
}

/// Tells mimalloc that this process has no huge pages. Otherwise it returns freed memory only in aligned blocks of 2 MiB. Call
/// it before the process starts a thread.
#[cfg(feature = "mimalloc")]
pub fn assume_small_pages() {
    use libmimalloc_sys::{mi_option_allow_thp, mi_option_set_default};

    #[expect(unsafe_code, reason = "no safe binding exists")]
    // SAFETY: the call takes no pointer. It stores one word without a lock, which no other thread reads yet.
    unsafe {
        mi_option_set_default(mi_option_allow_thp, 0);
    }
}

/// Returns mimalloc's freed pages to the system now. By itself, it does so only when further pages are allocated or freed.
#[cfg(feature = "mimalloc")]
pub fn purge() {
    #[expect(unsafe_code, reason = "no safe binding exists")]
    // SAFETY: the call takes no pointer, and any thread may make it at any time.
    unsafe {
        libmimalloc_sys::mi_collect(true);
    }
}
