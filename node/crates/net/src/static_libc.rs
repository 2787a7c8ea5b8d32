//! Name lookup in a binary that has the GNU C library linked in.

/// Restricts host name lookups to `/etc/hosts` and DNS if the GNU C library is linked statically,
/// and otherwise does nothing. Call it at the start of `main`.
///
/// Those two sources are built into the library. For any other in `/etc/nsswitch.conf`, it would
/// load a plugin and the machine's own C library, and crash if that is a different version.
pub fn use_builtin_name_lookup() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    #[expect(unsafe_code, reason = "the standard library has no interface for this")]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        // SAFETY: the declaration is that of <nss.h>, and both strings are static and end with NUL.
        // It fails only without memory, and then leaves the configuration as it is.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
