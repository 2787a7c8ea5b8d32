//! Membership changes whose error does not say whether the change may still be made.

use revd_replica::{Caller, Member, Membership};

use crate::{CallError, Handle, membership};

#[doc(hidden)]
#[deprecated(note = "use `apply`")]
pub async fn change(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<Vec<Member>, CallError> {
    Ok(membership::apply(handle, change, caller).await?)
}

#[doc(hidden)]
#[deprecated(note = "use `apply_here`")]
pub async fn change_here(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<(), CallError> {
    Ok(membership::apply_here(handle, change, caller).await?)
}
