//! Safe wrappers for the GSS-API (RFC 2744) of MIT Kerberos, which is loaded at its first use.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::ptr::{self, null, null_mut};
use std::ffi::CString;
use std::sync::LazyLock;

use libloading::Library;

const LIBRARY: &str = "libgssapi_krb5.so.2";
/// 1.2.840.113554.1.2.2, the Kerberos 5 mechanism.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The name type `name/host@REALM`.
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The name type `service@host`.
const SERVICE_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";
const CONTINUE_NEEDED: u32 = 1;
const ERROR_BITS: u32 = 0xffff_0000;
const MUTUAL: u32 = 2;
const SEQUENCE: u32 = 8;
const INTEGRITY: u32 = 32;
const ANONYMOUS: u32 = 64;

type Handle = *mut c_void;

#[repr(C)]
struct GssBuffer {
    length: usize,
    value: *const u8,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

/// The layout of both a set of OIDs and a set of key-value pairs, but for the type of the count.
#[repr(C)]
struct GssSet<Count, Element> {
    count: Count,
    elements: *const Element,
}

impl GssBuffer {
    const EMPTY: Self = Self { length: 0, value: null() };

    /// The result must not outlive `bytes`.
    fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr() }
    }
}

impl Oid {
    fn of(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

/// Declares the library's functions by their C names, with the signatures of its headers.
macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(super) struct Gss {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: Library,
        }

        fn load() -> Result<Gss, libloading::Error> {
            // SAFETY: the library's initializers have no preconditions, each symbol has the
            // declared signature, and `Gss` keeps the library loaded.
            unsafe {
                let library = Library::new(LIBRARY)?;
                Ok(Gss { $($name: *library.get(stringify!($name))?,)* _library: library })
            }
        }
    };
}

functions! {
    gss_import_name(*mut u32, *const GssBuffer, *const Oid, *mut Handle) -> u32;
    gss_display_name(*mut u32, Handle, *mut GssBuffer, *mut Handle) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut GssBuffer) -> u32;
    gss_acquire_cred_from(
        *mut u32, Handle, u32, *const GssSet<usize, Oid>, c_int,
        *const GssSet<u32, [*const c_char; 2]>, *mut Handle, *mut Handle, *mut u32
    ) -> u32;
    gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const GssBuffer,
        *mut Handle, *mut GssBuffer, *mut u32, *mut u32
    ) -> u32;
    gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const GssBuffer, Handle, *mut Handle, *mut Handle,
        *mut GssBuffer, *mut u32, *mut u32, *mut Handle
    ) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const GssBuffer, *mut c_int, *mut GssBuffer) -> u32;
    gss_unwrap(*mut u32, Handle, *const GssBuffer, *mut GssBuffer, *mut c_int, *mut u32) -> u32;
    gss_release_buffer(*mut u32, *mut GssBuffer) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut GssBuffer) -> u32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_free_context(Handle);
}

/// Whose credential to use, and where it is. The library's defaults fill what is missing.
#[derive(Clone, Debug)]
pub(super) struct GssIdentity {
    pub(super) principal: Option<String>,
    /// MIT's credential store options, such as `keytab` and `ccache`.
    pub(super) store: Vec<(&'static CStr, CString)>,
}

impl Gss {
    pub(super) fn get() -> Result<&'static Self, String> {
        static GSS: LazyLock<Result<Gss, libloading::Error>> = LazyLock::new(load);
        GSS.as_ref().map_err(|error| {
            format!(
                "GSSAPI needs MIT Kerberos, but {LIBRARY} cannot be loaded ({error}): install the \
                 package libgssapi-krb5-2 or krb5-libs"
            )
        })
    }

    pub(super) fn default_realm(&self) -> Option<String> {
        let (mut context, mut realm) = (null_mut(), null_mut());
        // SAFETY: the context and the C string are used only after the call that made them has
        // succeeded, and each is freed once.
        unsafe {
            if (self.krb5_init_context)(&mut context) != 0 {
                return None;
            }
            let text = ((self.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
                let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.krb5_free_default_realm)(context, realm);
                text
            });
            (self.krb5_free_context)(context);
            text
        }
    }

    /// Copies and releases a buffer.
    ///
    /// # Safety
    /// The buffer is empty, or the library has filled it.
    unsafe fn take(&self, mut buffer: GssBuffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated `length` bytes at `value`, and they are released once.
        unsafe {
            let bytes = core::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    /// Describes a failure by the mechanism's own status, which is the more precise one.
    fn check(&self, major: u32, minor: u32) -> Result<(), String> {
        if major & ERROR_BITS == 0 {
            return Ok(());
        }
        let text = |status, kind| {
            let mut text = GssBuffer::EMPTY;
            // SAFETY: all pointers refer to locals; the mechanism may be null.
            let text = unsafe {
                (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text);
                self.take(text)
            };
            crate::sasl::shown(&String::from_utf8_lossy(&text))
        };
        let precise = (minor != 0).then(|| text(minor, 2));
        let precise = precise.filter(|it| !matches!(it.as_str(), "" | "Success" | "Unknown error"));
        Err(precise.unwrap_or_else(|| text(major, 1)))
    }

    fn import(&'static self, name: &str, kind: &'static [u8]) -> Result<GssObject, String> {
        let (mut minor, mut object) = (0, GssObject::new(self.gss_release_name));
        let (name, kind) = (GssBuffer::of(name.as_bytes()), Oid::of(kind));
        // SAFETY: the inputs outlive the call, which copies them.
        let major = unsafe { (self.gss_import_name)(&mut minor, &name, &kind, &mut object.handle) };
        self.check(major, minor).map(|()| object)
    }

    /// Starts a client's context for `service@host`, or without a target a server's. A client with
    /// a keytab may contact the KDC.
    pub(super) fn context(
        &'static self,
        identity: &GssIdentity,
        target: Option<&str>,
    ) -> Result<GssContext, String> {
        let name = identity.principal.as_ref().map(|it| self.import(it, PRINCIPAL_NAME));
        let name = name.transpose()?;
        let pairs = identity.store.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]);
        let pairs: Vec<_> = pairs.collect();
        let store = GssSet { count: pairs.len() as u32, elements: pairs.as_ptr() };
        let mechanism = Oid::of(KERBEROS);
        let (mut minor, mut credential) = (0, GssObject::new(self.gss_release_cred));
        let (initiate, accept) = (1, 2);
        // SAFETY: the inputs outlive the call. The name, the store and the last two outputs may be
        // null.
        let major = unsafe {
            (self.gss_acquire_cred_from)(
                &mut minor,
                name.as_ref().map_or(null_mut(), |name| name.handle),
                u32::MAX,
                &GssSet { count: 1, elements: &mechanism },
                if target.is_some() { initiate } else { accept },
                if pairs.is_empty() { null() } else { ptr::from_ref(&store) },
                &mut credential.handle,
                null_mut(),
                null_mut(),
            )
        };
        self.check(major, minor)?;
        let target = target.map(|target| self.import(target, SERVICE_NAME)).transpose()?;
        Ok(GssContext { gss: self, handle: null_mut(), credential, target })
    }
}

/// Owns a name or a credential.
struct GssObject {
    handle: Handle,
    release: unsafe extern "C" fn(*mut u32, *mut Handle) -> u32,
}

impl GssObject {
    fn new(release: unsafe extern "C" fn(*mut u32, *mut Handle) -> u32) -> Self {
        Self { handle: null_mut(), release }
    }
}

impl Drop for GssObject {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library made the handle, and `release` is the function for its type.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

/// One side of a security context.
pub(super) struct GssContext {
    gss: &'static Gss,
    /// Null until the first token has been handled.
    handle: Handle,
    credential: GssObject,
    target: Option<GssObject>,
}

// SAFETY: the handles have one owner, and MIT Kerberos lets any thread use them, one at a time.
unsafe impl Send for GssContext {}

impl GssContext {
    /// Returns a client's next token, and whether the context is now established.
    pub(super) fn initiate(&mut self, token: &[u8]) -> Result<(Vec<u8>, bool), String> {
        let target = self.target.as_ref().ok_or("not a client's context")?;
        let (mut minor, mut flags, mut output) = (0, 0, GssBuffer::EMPTY);
        // SAFETY: the handles are live, the inputs outlive the call, and the null arguments are
        // optional.
        let (major, output) = unsafe {
            let major = (self.gss.gss_init_sec_context)(
                &mut minor,
                self.credential.handle,
                &mut self.handle,
                target.handle,
                &Oid::of(KERBEROS),
                MUTUAL | SEQUENCE | INTEGRITY,
                0,
                null_mut(),
                &GssBuffer::of(token),
                null_mut(),
                &mut output,
                &mut flags,
                null_mut(),
            );
            (major, self.gss.take(output))
        };
        self.gss.check(major, minor)?;
        let is_established = major & CONTINUE_NEEDED == 0;
        if is_established && flags & MUTUAL == 0 {
            return Err("the broker did not prove its identity".to_owned());
        }
        Ok((output, is_established))
    }

    /// Checks a client's ticket, and returns the reply and the client's principal. Kerberos needs
    /// one token for this; the variants that need more are refused.
    pub(super) fn accept(&mut self, token: &[u8]) -> Result<(Vec<u8>, String), String> {
        let gss = self.gss;
        let (mut minor, mut flags, mut output) = (0, 0, GssBuffer::EMPTY);
        let mut client = GssObject::new(gss.gss_release_name);
        // SAFETY: as in `initiate`.
        let (major, output) = unsafe {
            let major = (gss.gss_accept_sec_context)(
                &mut minor,
                &mut self.handle,
                self.credential.handle,
                &GssBuffer::of(token),
                null_mut(),
                &mut client.handle,
                null_mut(),
                &mut output,
                &mut flags,
                null_mut(),
                null_mut(),
            );
            (major, gss.take(output))
        };
        gss.check(major, minor)?;
        if major != 0 || flags & ANONYMOUS != 0 || client.handle.is_null() {
            return Err("the token is not the Kerberos ticket of a named client".to_owned());
        }
        let mut name = GssBuffer::EMPTY;
        // SAFETY: the name is live, and its type is an optional output.
        let (major, name) = unsafe {
            let major = (gss.gss_display_name)(&mut minor, client.handle, &mut name, null_mut());
            (major, gss.take(name))
        };
        gss.check(major, minor)?;
        Ok((output, String::from_utf8(name).map_err(|_| "the principal is not UTF-8")?))
    }

    /// Adds an integrity check, without encryption.
    pub(super) fn seal(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (mut minor, input, mut output) = (0, GssBuffer::of(message), GssBuffer::EMPTY);
        let wrap = self.gss.gss_wrap;
        // SAFETY: the input outlives the call; the library rejects a null context.
        let (major, output) = unsafe {
            let major = wrap(&mut minor, self.handle, 0, 0, &input, null_mut(), &mut output);
            (major, self.gss.take(output))
        };
        self.gss.check(major, minor).map(|()| output)
    }

    pub(super) fn unseal(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        // Some releases of the library decode a token in place.
        let mut token = token.to_vec();
        let input = GssBuffer { length: token.len(), value: token.as_mut_ptr() };
        let (mut minor, mut output, unwrap) = (0, GssBuffer::EMPTY, self.gss.gss_unwrap);
        // SAFETY: as in `seal`.
        let (major, output) = unsafe {
            let major = unwrap(&mut minor, self.handle, &input, &mut output, &mut 0, &mut 0);
            (major, self.gss.take(output))
        };
        self.gss.check(major, minor).map(|()| output)
    }
}

impl Drop for GssContext {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library made the handle, and the output token is optional.
            unsafe { (self.gss.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}
