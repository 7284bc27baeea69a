//! Bindings to `libgssapi_krb5.so.2` (RFC 2744).
//!
//! Every call passes pointers to locals that outlive it, and handles that their owners release exactly once.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

type Handle = *mut c_void;

const CONTINUE_NEEDED: u32 = 1;
const MUTUAL_AND_INTEGRITY: u32 = 2 | 32;
const ANONYMOUS: u32 = 64;
const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
const PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

#[repr(C)]
struct Oid(u32, *const u8);

impl Oid {
    const fn new(bytes: &'static [u8]) -> Oid {
        Oid(bytes.len() as u32, bytes.as_ptr())
    }
}

#[repr(C)]
struct OidSet(usize, *const Oid);

#[repr(C)]
struct Store(u32, *const [*const c_char; 2]);

/// A buffer that the library reads.
#[repr(C)]
struct Input<'b>(usize, *const u8, PhantomData<&'b [u8]>);

fn input(bytes: &[u8]) -> Input<'_> {
    Input(bytes.len(), bytes.as_ptr(), PhantomData)
}

/// A buffer that the library allocates.
#[repr(C)]
#[derive(Default)]
struct Output(usize, *mut u8);

impl Output {
    fn bytes(&self) -> &[u8] {
        // SAFETY: the library has filled in the pointer and the length.
        if self.1.is_null() { &[] } else { unsafe { std::slice::from_raw_parts(self.1, self.0) } }
    }
}

macro_rules! library {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Library { $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)* }

        fn load() -> Option<Library> {
            // SAFETY: the names end in NUL, the signatures are those of the headers, and the library is never
            // unloaded.
            unsafe {
                let library = libc::dlopen(c"libgssapi_krb5.so.2".as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL);
                if library.is_null() {
                    return None;
                }
                Some(Library { $($name: std::mem::transmute::<Handle, Option<unsafe extern "C" fn($($argument),*) $(-> $result)?>>(
                    libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()),
                )?,)* })
            }
        }
    };
}

library! {
    gss_acquire_cred_from(&mut u32, Handle, u32, &OidSet, c_int, &Store, &mut Handle, Handle, Handle) -> u32;
    gss_accept_sec_context(&mut u32, &mut Handle, Handle, &Input, Handle, Handle, Handle, &mut Output, &mut u32, Handle, Handle) -> u32;
    gss_init_sec_context(&mut u32, Handle, &mut Handle, Handle, &Oid, u32, u32, Handle, &Input, Handle, &mut Output, Handle, Handle) -> u32;
    gss_inquire_context(&mut u32, Handle, &mut Handle, &mut Handle, Handle, Handle, Handle, Handle, Handle) -> u32;
    gss_wrap(&mut u32, Handle, c_int, u32, &Input, Handle, &mut Output) -> u32;
    gss_unwrap(&mut u32, Handle, &Input, &mut Output, Handle, Handle) -> u32;
    gss_import_name(&mut u32, &Input, &Oid, &mut Handle) -> u32;
    gss_display_name(&mut u32, Handle, &mut Output, Handle) -> u32;
    gss_display_status(&mut u32, u32, c_int, *const Oid, &mut u32, &mut Output) -> u32;
    gss_release_buffer(&mut u32, &mut Output) -> u32;
    gss_release_name(&mut u32, &mut Handle) -> u32;
    gss_release_cred(&mut u32, &mut Handle) -> u32;
    gss_delete_sec_context(&mut u32, &mut Handle, Handle) -> u32;
    krb5_init_context(&mut Handle) -> i32;
    krb5_get_default_realm(Handle, &mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_free_context(Handle);
}

const NONE: Handle = null_mut();

static LIBRARY: LazyLock<Option<Library>> = LazyLock::new(load);

/// A failed call to the GSS library.
#[derive(Debug, thiserror::Error)]
pub enum GssError {
    #[error(
        "cannot load libgssapi_krb5.so.2; install the package libgssapi-krb5-2 (Debian) or krb5-libs (Red \
         Hat)"
    )]
    LibraryMissing,
    #[error("{}", .0.join(": "))]
    Status(Vec<String>),
    #[error("the principal is not UTF-8")]
    PrincipalNotUtf8,
    #[error("the token is not a Kerberos ticket of a named principal")]
    NotATicket,
    #[error(transparent)]
    InteriorNul(#[from] std::ffi::NulError),
}

/// Calls a GSS function. Returns `true` for GSS_S_COMPLETE and `false` for GSS_S_CONTINUE_NEEDED.
fn call(function: impl FnOnce(&Library, &mut u32) -> u32) -> Result<bool, GssError> {
    const MAJOR: c_int = 1;
    const MINOR: c_int = 2;
    let library = LIBRARY.as_ref().ok_or(GssError::LibraryMissing)?;
    let mut minor = 0;
    let major = function(library, &mut minor);
    if major <= CONTINUE_NEEDED {
        return Ok(major == 0);
    }
    let texts =
        [(major, MAJOR), (minor, MINOR)].into_iter().filter(|(code, _)| *code != 0).map(|(code, kind)| {
            let mut text = Output::default();
            // SAFETY: see the module.
            unsafe { (library.gss_display_status)(&mut 0, code, kind, null(), &mut 0, &mut text) };
            String::from_utf8_lossy(text.bytes()).into_owned()
        });
    Err(GssError::Status(texts.filter(|text| !text.starts_with("Unspecified GSS failure")).collect()))
}

/// `default_realm` of krb5.conf.
pub(crate) fn default_realm() -> Option<String> {
    let (library, mut context, mut realm) = (LIBRARY.as_ref()?, NONE, null_mut());
    // SAFETY: see the module. The realm is read only after a successful call.
    unsafe {
        if (library.krb5_init_context)(&mut context) != 0 {
            return None;
        }
        let found = ((library.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
            let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
            (library.krb5_free_default_realm)(context, realm);
            text
        });
        (library.krb5_free_context)(context);
        found
    }
}

#[derive(Default)]
struct Name(Handle);

impl Name {
    fn import(principal: &str) -> Result<Name, GssError> {
        let mut name = Name::default();
        // SAFETY: see the module.
        call(|gss, minor| unsafe {
            (gss.gss_import_name)(minor, &input(principal.as_bytes()), &PRINCIPAL_NAME, &mut name.0)
        })?;
        Ok(name)
    }

    fn text(&self) -> Result<String, GssError> {
        let mut text = Output::default();
        // SAFETY: see the module.
        call(|gss, minor| unsafe { (gss.gss_display_name)(minor, self.0, &mut text, NONE) })?;
        String::from_utf8(text.bytes().to_vec()).map_err(|_| GssError::PrincipalNotUtf8)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Initiate = 1,
    Accept = 2,
}

#[derive(Debug)]
pub(crate) struct Credential(Handle);

// SAFETY: as for `Context`.
unsafe impl Send for Credential {}

impl Credential {
    /// For Kerberos only, so that no other installed mechanism can authenticate. `store` has the keys of
    /// MIT's credential store extension.
    pub(crate) fn acquire(
        usage: Usage,
        principal: Option<&str>,
        store: &[(&CStr, &[u8])],
    ) -> Result<Credential, GssError> {
        let name = principal.map(Name::import).transpose()?.unwrap_or_default();
        let values: Result<Vec<_>, _> = store.iter().map(|(_, value)| CString::new(*value)).collect();
        let values = values?;
        let entries: Vec<_> =
            store.iter().zip(&values).map(|((key, _), value)| [key.as_ptr(), value.as_ptr()]).collect();
        let (store, mechanism) = (Store(entries.len() as u32, entries.as_ptr()), KERBEROS);
        let mut credential = Credential(NONE);
        // SAFETY: see the module.
        call(|gss, minor| unsafe {
            (gss.gss_acquire_cred_from)(
                minor,
                name.0,
                u32::MAX,
                &OidSet(1, &mechanism),
                usage as c_int,
                &store,
                &mut credential.0,
                NONE,
                NONE,
            )
        })?;
        Ok(credential)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Context(Handle);

// SAFETY: MIT's library allows a context on any thread, one at a time.
unsafe impl Send for Context {}

impl Context {
    /// Verifies a ticket. Returns the token for mutual authentication, which is empty unless the client
    /// requested it.
    pub(crate) fn accept(&mut self, credential: &Credential, token: &[u8]) -> Result<Vec<u8>, GssError> {
        let (mut reply, mut flags) = (Output::default(), 0);
        // SAFETY: see the module.
        let is_complete = call(|gss, minor| unsafe {
            (gss.gss_accept_sec_context)(
                minor,
                &mut self.0,
                credential.0,
                &input(token),
                NONE,
                NONE,
                NONE,
                &mut reply,
                &mut flags,
                NONE,
                NONE,
            )
        })?;
        if !is_complete || flags & ANONYMOUS != 0 {
            return Err(GssError::NotATicket);
        }
        Ok(reply.bytes().to_vec())
    }

    /// Returns the next token, and whether the context is established.
    pub(crate) fn initiate(
        &mut self,
        credential: &Credential,
        target: &str,
        token: &[u8],
    ) -> Result<(Vec<u8>, bool), GssError> {
        let (target, mut reply) = (Name::import(target)?, Output::default());
        // SAFETY: see the module.
        let is_complete = call(|gss, minor| unsafe {
            (gss.gss_init_sec_context)(
                minor,
                credential.0,
                &mut self.0,
                target.0,
                &KERBEROS,
                MUTUAL_AND_INTEGRITY,
                0,
                NONE,
                &input(token),
                NONE,
                &mut reply,
                NONE,
                NONE,
            )
        })?;
        Ok((reply.bytes().to_vec(), is_complete))
    }

    /// The principals of the client and of the service.
    pub(crate) fn principals(&self) -> Result<(String, String), GssError> {
        let (mut client, mut service) = (Name::default(), Name::default());
        // SAFETY: see the module.
        call(|gss, minor| unsafe {
            (gss.gss_inquire_context)(
                minor,
                self.0,
                &mut client.0,
                &mut service.0,
                NONE,
                NONE,
                NONE,
                NONE,
                NONE,
            )
        })?;
        Ok((client.text()?, service.text()?))
    }

    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let mut token = Output::default();
        // SAFETY: see the module.
        call(|gss, minor| unsafe { (gss.gss_wrap)(minor, self.0, 0, 0, &input(message), NONE, &mut token) })?;
        Ok(token.bytes().to_vec())
    }

    pub(crate) fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        // Some versions of the library rotate the token in place.
        let (mut token, mut message) = (token.to_vec(), Output::default());
        let token = Input(token.len(), token.as_mut_ptr(), PhantomData);
        // SAFETY: see the module.
        call(|gss, minor| unsafe { (gss.gss_unwrap)(minor, self.0, &token, &mut message, NONE, NONE) })?;
        Ok(message.bytes().to_vec())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: see the module. The library ignores empty buffers and null handles.
        LIBRARY.as_ref().map(|gss| unsafe { (gss.gss_release_buffer)(&mut 0, self) });
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: as for `Output`.
        LIBRARY.as_ref().map(|gss| unsafe { (gss.gss_release_name)(&mut 0, &mut self.0) });
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: as for `Output`.
        LIBRARY.as_ref().map(|gss| unsafe { (gss.gss_release_cred)(&mut 0, &mut self.0) });
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: as for `Output`.
        LIBRARY.as_ref().map(|gss| unsafe { (gss.gss_delete_sec_context)(&mut 0, &mut self.0, NONE) });
    }
}
