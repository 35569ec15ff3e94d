"""Lets PyJWT verify RS256, RS384 and RS512 without the native package `cryptography`. Verification
uses no secret, so Python's integers are enough. Signing is refused, because their arithmetic is not
constant-time and could reveal the private key."""

import base64
import hashlib
import json
import re
import sys
from typing import Any, NamedTuple, NoReturn

from jwt.algorithms import Algorithm
from jwt.exceptions import InvalidKeyError
from jwt.utils import from_base64url_uint

MIN_BITS, MAX_BITS = 2048, 16384
# The DER encoding that precedes a digest in a signature (RFC 8017, section 9.2).
DIGEST_INFO = {
    "256": "3031300d060960864801650304020105000420",
    "384": "3041300d060960864801650304020205000430",
    "512": "3051300d060960864801650304020305000440",
}
# The DER encoding of the algorithm rsaEncryption.
RSA_ENCRYPTION = bytes.fromhex("06092a864886f70d0101010500")
PEM = re.compile(r"-----BEGIN (RSA )?PUBLIC KEY-----([^-]+)-----END")


class PublicKey(NamedTuple):
    modulus: int
    exponent: int


def _contents(der: bytes) -> list[bytes]:
    """Returns the contents of consecutive DER values."""
    found = []
    while der:
        start, size = 2, der[1]
        if size & 0x80:
            start += size & 0x7F
            size = int.from_bytes(der[2:start])
        if len(der) < start + size:
            raise ValueError("the key is truncated")
        found.append(der[start : start + size])
        der = der[start + size :]
    return found


def _from_pem(pem: str | bytes) -> PublicKey:
    if not (found := PEM.search(pem if isinstance(pem, str) else pem.decode())):
        raise ValueError("no PUBLIC KEY was found")
    (content,) = _contents(base64.b64decode(found[2]))
    if not found[1]:
        algorithm, bits = _contents(content)
        if algorithm != RSA_ENCRYPTION:
            raise ValueError("the key is not for RSA")
        (content,) = _contents(bits[1:])
    return PublicKey(*map(int.from_bytes, _contents(content)))


def _refuse(*_: object, **__: object) -> NoReturn:
    raise NotImplementedError("a handler can only verify RSA signatures; sign with HS256")


class _Rsa(Algorithm):
    sign = to_jwk = staticmethod(_refuse)

    def __init__(self, bits: str) -> None:
        self.hash_alg = getattr(hashlib, f"sha{bits}")
        self._digest_info = bytes.fromhex(DIGEST_INFO[bits])

    @staticmethod
    def from_jwk(jwk: Any) -> PublicKey:
        fields = json.loads(jwk) if isinstance(jwk, str) else jwk
        if fields.get("kty") != "RSA" or not {"n", "e"} <= fields.keys():
            raise InvalidKeyError("the JWK is not an RSA public key")
        return PublicKey(from_base64url_uint(fields["n"]), from_base64url_uint(fields["e"]))

    def prepare_key(self, key: Any) -> PublicKey:
        try:
            public = key if isinstance(key, PublicKey) else _from_pem(key)
        except (AttributeError, IndexError, TypeError, ValueError) as error:
            problem = "a handler can only verify RSA signatures, with a public key as PEM or JWK"
            raise InvalidKeyError(f"{problem}: {error}") from None
        has_size = MIN_BITS <= public.modulus.bit_length() <= MAX_BITS
        if not (has_size and 3 <= public.exponent < 2**64 and public.exponent % 2):
            raise InvalidKeyError(f"the key is not a valid RSA key of at least {MIN_BITS} bits")
        return public

    def verify(self, msg: bytes, key: Any, sig: bytes) -> bool:
        """Compares with the one valid encoding, instead of parsing it (RFC 8017, section 8.2.2)."""
        modulus, exponent = self.prepare_key(key)
        size, signature = (modulus.bit_length() + 7) // 8, int.from_bytes(sig)
        if len(sig) != size or signature >= modulus:
            return False
        ending: bytes = b"\0" + self._digest_info + self.hash_alg(msg).digest()
        expected = b"\0\1" + ending.rjust(size - 2, b"\xff")
        return pow(signature, exponent, modulus).to_bytes(size) == expected


def install() -> None:
    module = vars(sys.modules["jwt.algorithms"])
    if not module["has_crypto"]:
        defaults = module["get_default_algorithms"]
        added = {f"RS{bits}": _Rsa(bits) for bits in DIGEST_INFO}
        module["get_default_algorithms"] = lambda: defaults() | added
        module["requires_cryptography"].difference_update(added)
