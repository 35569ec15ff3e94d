//! The result of an operation.

use oncue_core::code::Code;
use oncue_manager::ApiError;

pub(crate) type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Returns a generic internal error. The cause goes to the log, not to the caller.
pub(crate) fn internal() -> ApiError {
    let detail = "the request failed because of an internal error; report it with the request id";
    ApiError::new(Code::Internal, detail)
}
