//! Tokens and console sessions. Administrators' tokens and grants of secrets are left to
//! `oncue token`, so that a stolen token can neither make its like nor lock the others out.

use std::path::Path;

use oncue_access::audit::{DONE, new_entry};
use oncue_access::identity::{Identity, Role};
use oncue_access::tokens::{self, NewToken, Token, TokensError};
use oncue_core::code::Code;
use oncue_manager::ApiError;

use super::facet::facet;
use crate::blocking::run_blocking;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Tokens, tokens, "tokens and console sessions");

fn only_by_command(what: &str) -> ApiError {
    let detail = format!(
        "{what} cannot be managed through the API; run \"oncue token\" on the host's machine"
    );
    ApiError::new(Code::NotPermitted, detail)
}

fn check_role(role: Role) -> Result<()> {
    match role {
        Role::Admin => Err(only_by_command("an administrator's token")),
        _ => Ok(()),
    }
}

impl Tokens<'_> {
    /// Returns all tokens, or `None` if the host does not require tokens.
    pub fn list(self) -> Result<Option<Vec<Token>>> {
        self.authorize(ListTokens, OnHost)?;
        Ok(self.config().access.tokens().map(|(_, all)| all))
    }

    /// Returns the token with this name, if there is one.
    pub fn find(self, name: &str) -> Result<Option<Token>> {
        let all = self
            .list()?
            .ok_or_else(|| only_by_command("the first token"))?;
        Ok(all.into_iter().find(|token| token.identity.name == name))
    }

    /// Checks that a token may be given the rights in `wanted`. `known` is the existing token, or
    /// `None` for a new token.
    pub fn check(self, known: Option<&Token>, wanted: &Identity) -> Result<()> {
        self.authorize(CheckToken, OnHost)?;
        check_role(wanted.role)?;
        known.map_or(Ok(()), |token| check_role(token.identity.role))?;
        if wanted.grants.secrets != known.map_or(&[][..], |token| &token.identity.grants.secrets) {
            return Err(only_by_command("a grant of secrets"));
        }
        Ok(())
    }

    /// Alters the existing token `known`. If `known` is `None`, creates a token and returns its
    /// secret.
    pub async fn define(self, known: Option<Token>, wanted: NewToken) -> Result<Option<String>> {
        let name = wanted.identity.name.clone();
        let work = async {
            self.check(known.as_ref(), &wanted.identity)?;
            self.change_file(move |path| match known {
                Some(known) => tokens::alter(path, &known, wanted).map(|()| None),
                None => tokens::create(path, wanted).map(Some),
            })
            .await
        };
        self.perform(DefineToken, OnObject(&name), work).await
    }

    /// Revokes a token.
    pub async fn revoke(self, name: &str) -> Result<()> {
        let work = async {
            self.find(name)?
                .map_or(Ok(()), |token| check_role(token.identity.role))?;
            let name = name.to_owned();
            self.change_file(move |path| tokens::revoke(path, &name).map(drop))
                .await
        };
        self.perform(RevokeToken, OnObject(name), work).await
    }

    /// Begins a console session with a token, and returns the session's id.
    pub fn login(self, token: &str) -> Result<String> {
        let result = self.config().access.login(token, self.address);
        match &result {
            Ok((_, identity)) => self.note("login", Some(&identity.name), DONE),
            Err(error) if error.code == Code::NotAuthorized => {
                self.note("login", None, error.code.as_str())
            }
            Err(_) => {}
        }
        result.map(|(id, _)| id)
    }

    /// Ends the console session with this id.
    pub fn logout(self, id: Option<&str>) -> Result<()> {
        self.authorize(Logout, OnHost)?;
        self.note("logout", Some(&self.identity().name), DONE);
        if let Some(id) = id {
            self.config().access.logout(id);
        }
        Ok(())
    }

    fn note(self, action: &str, name: Option<&str>, result: &str) {
        if let Some(audit) = &self.config().audit {
            audit.note(&new_entry(action, "", result).by(name, self.address));
        }
    }

    /// Changes the tokens file. The change is in effect when this returns.
    async fn change_file<T: Send + 'static>(
        self,
        change: impl FnOnce(&Path) -> Result<T, TokensError> + Send + 'static,
    ) -> Result<T> {
        let (access, audit) = (self.config().access.clone(), self.config().audit.clone());
        let (path, _) = access
            .tokens()
            .ok_or_else(|| only_by_command("the first token"))?;
        let work = move || change(&path).inspect(|_| access.refresh(audit.as_ref(), true));
        run_blocking(work).await?.map_err(|error| match error {
            TokensError::Refused(..) | TokensError::Unknown(_) => {
                ApiError::new(Code::InvalidParameter, error)
            }
            _ => ApiError::new(Code::InvalidConfiguration, error),
        })
    }
}
