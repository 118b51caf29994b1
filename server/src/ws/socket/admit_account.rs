//! Counts a socket in the ledger of its account, which limits the account's connections and what they hold.

use kalam_model::UserId;

use super::Socket;
use crate::ws::frames::close;

impl Socket {
    /// Counts the socket unless it is counted already. Closes the socket and returns false if the account has too many.
    pub(super) fn admit_account(&mut self, user: &UserId) -> bool {
        if self.conn.is_charged() {
            return true;
        }
        let engine = &self.sockets.engine;
        let admitted = match engine.users().get(user) {
            Ok(Some(account)) => (engine.ledgers().admit(&account)).map_err(|own| own.to_string()),
            Ok(None) | Err(_) => Err("the account cannot be read".to_owned()),
        };
        match admitted {
            Ok(charge) => self.conn.charge_to(charge),
            Err(reason) => self.close(close::TRY_AGAIN, &reason),
        }
        self.conn.is_charged()
    }
}
