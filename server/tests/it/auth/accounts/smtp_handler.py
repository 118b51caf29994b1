"""An aiosmtpd handler that needs a password, delays the first mail, rejects one recipient and prints the other mails."""

import base64
import email
import socket
import sys

from aiosmtpd.smtp import AuthResult

# The greeting must not wait for DNS.
socket.getfqdn = lambda: "localhost"


class Handler:
    is_first = True

    async def auth_PLAIN(self, server, arguments):
        return AuthResult(success=base64.b64decode(arguments[1]) == b"\0kalam\0p@ss", handled=False)

    async def handle_DATA(self, server, session, envelope):
        [recipient] = envelope.rcpt_tos
        if self.is_first:
            self.is_first = False
            return f"451 {recipient} is greylisted"
        if not session.authenticated or recipient.startswith("unknown"):
            return f"550 {recipient} is rejected"
        text = email.message_from_bytes(envelope.content).get_payload(decode=True).decode()
        print(envelope.mail_from, "to", recipient, text, file=sys.stderr, flush=True)
        return "250 OK"
