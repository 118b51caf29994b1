//! Runs a kernel with AVX2 if the CPU has it. The binary itself targets the x86-64 baseline, whose vectors are half as wide.

/// Runs `kernel`, which must be `#[inline(always)]` together with the functions that it calls.
#[inline]
pub(crate) fn with_wide_vectors<T>(kernel: impl FnOnce() -> T) -> T {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
        #[target_feature(enable = "avx2,popcnt")]
        fn with_avx2<T>(kernel: impl FnOnce() -> T) -> T {
            kernel()
        }
        // SAFETY: the CPU has both features.
        return unsafe { with_avx2(kernel) };
    }
    kernel()
}
