"""The SQLAlchemy dialect. Its URL is `postgresql+oncue://`, or `postgresql+oncue:///NAME` for a
database other than the default."""

import math
import re
import weakref
from collections.abc import Mapping
from datetime import datetime, time
from decimal import Decimal
from types import SimpleNamespace
from typing import Any

from sqlalchemy import event, exc, pool, types
from sqlalchemy.dialects.postgresql import ARRAY, DOMAIN, base, pg8000, pg_catalog, ranges
from sqlalchemy.sql import operators

from oncue import sql

from ._integers import is_integer
from ._ranges import MultiRange, SingleRange
from ._settings import EXPIRED, SettingExpired, Settings

SETTINGS = (
    "SELECT current_setting('server_version_num')::int, current_schema()::text, "
    "current_setting('transaction_isolation'), current_setting('standard_conforming_strings')"
)
# A type with a length, a scale or fields, to which a cast silently rounds or cuts a value. An array
# of FLOAT(n) keeps its precision, because operators like @> need the column's exact type.
LIMITED_TYPE = re.compile(
    r"^::(?:(BIT|BIT VARYING|CHAR|DECIMAL|FLOAT(?=\(\d+\)$)|NCHAR|NUMERIC|TIME|TIMESTAMP|VARCHAR)"
    r"\(.*?\)|(INTERVAL) [^[]*|(CHAR|NCHAR)(?=\[))"
)
# Without a length, these keywords would mean BIT(1) and CHAR(1).
UNLIMITED_NAMES = {"BIT": '"bit"', "CHAR": "BPCHAR", "NCHAR": "BPCHAR"}
# The casts that change only some values. A mark tells them from casts that the handler wrote.
NARROWING_CASTS = ("::BIGINT", "::DATE", "::INTEGER", "::SMALLINT")
IMPLIED = "/*oncue-implied*/"
# The mark for a value that a `TypeDecorator` may have computed, such as cents from a float.
DECORATED = "/*oncue-decorated*/"
# The largest fraction of such a `Decimal` that always counts as a rounding error.
TINY = Decimal("1e-15")
# The mark for a decorated value in a product or a quotient, where even a tiny value matters.
FACTOR = "/*oncue-factor*/"
# The mark for a date whose time of day could change the result of an operator.
ORDERED = "/*oncue-ordered*/"
MARKS = "|".join(map(re.escape, (IMPLIED, DECORATED, FACTOR, ORDERED)))
# Follows the cast of a parameter in a derived table, whose value can reach any other expression.
DERIVED = "/*oncue-derived*/"
MARKED_CAST = re.compile(
    rf"(%\(([^)]*)\)s)?({MARKS})(::[A-Z]+(?:\[\])?)((?:{re.escape(DERIVED)})?)"
)
# Follows a parameter that has kept its fraction, until the divisions are resolved.
FRACTION = "/*oncue-fraction*/"
OPERAND = r"((?:(?!/\*oncue-divide\*/).)*?)"
# SQLAlchemy renders `a // b` as `a / b` if it expects integers. This matches the innermost of them.
DIVISION = re.compile(
    rf"/\*oncue-divide\*/{OPERAND}/\*oncue-by\*/ / {OPERAND}/\*oncue-divided\*/", re.DOTALL
)
FACTOR_OPERATORS = (operators.mul, operators.truediv, operators.floordiv)
ORDER_OPERATORS = (
    *(operators.lt, operators.le, operators.gt, operators.ge),
    *(operators.between_op, operators.not_between_op, operators.add, operators.sub),
)
# The operators that `column.op(...)` can also express, by their effect on a cast.
CUSTOM_OPERATORS = {
    **dict.fromkeys(("*", "/"), operators.mul),
    **dict.fromkeys(("<", "<=", ">", ">=", "+", "-"), operators.lt),
}


def _without_limit(found: re.Match[str]) -> str:
    name = found[1] or found[2] or found[3]
    return f"::{UNLIMITED_NAMES.get(name, name)}"


def _would_change(value: object, mark: str, cast: str) -> bool:
    """Returns whether one of the narrowing casts would drop a fraction. Raises an error if it would
    drop a time of day that the handler may have meant to compare."""
    if cast.endswith("[]"):
        items = value if isinstance(value, (list, tuple)) else ()
        return any(_would_change(it, mark, cast.removesuffix("[]")) for it in items)
    if cast == "::DATE":
        if mark == ORDERED and isinstance(value, datetime) and value.time() != time():
            raise sql.DataError(
                "a parameter of the type Date has a time of day, which could change the result; "
                "pass value.date() to use its date, or give the parameter the type DateTime"
            )
        return False
    if isinstance(value, Decimal):
        # A quotient such as 100 / 3 is rounded to the precision of the context, and a subtraction
        # can leave nothing but that error.
        if mark == DECORATED and value.is_finite():
            return abs(value - value.to_integral_value()) > max(abs(value).scaleb(-24), TINY)
        return value != value.to_integral_value()
    if not isinstance(value, float):
        return False
    # The error of a float such as 1.15 * 100 is no fraction, and the column has rounded it too.
    tolerance = min(4 * math.ulp(value), 1e-6)
    if mark == DECORATED:
        # The error of a difference is larger, but a small value such as 1e-9 must not become 0.
        tolerance = min(max(4 * math.ulp(value), 1e-6), 0.1) if abs(value) > 0.5 else 5e-10
    return not math.isfinite(value) or abs(value - round(value)) > tolerance


def _truncated_quotient(dividend: str, divisor: str) -> str:
    """Returns SQL that divides numbers of any type exactly, and truncates as integers do."""
    # A direct cast to NUMERIC would keep only 6 digits of a real, and 15 of a double.
    return f"DIV(({dividend})::TEXT::NUMERIC, ({divisor})::TEXT::NUMERIC)::BIGINT"


def _without_domain(kind: Any) -> Any:
    """Returns the base type of a domain if that has a length. A cast to the domain would silently
    cut a longer value. An array keeps its type, and PostgreSQL checks its strings as input."""
    base_type = kind
    while isinstance(base_type, DOMAIN):
        base_type = base_type.data_type
    if base_type is kind or isinstance(base_type, types.Enum):
        return kind
    # Without a length, CHAR means CHAR(1).
    if isinstance(base_type, (types.CHAR, types.NCHAR)):
        return types.CHAR(base_type.length or 1)
    return base_type if getattr(base_type, "length", None) else kind


def _is_text_domain(kind: Any, dialect: Any) -> bool:
    has_domain = False
    while isinstance(kind, (DOMAIN, types.TypeDecorator)):
        has_domain |= isinstance(kind, DOMAIN)
        kind = kind.data_type if isinstance(kind, DOMAIN) else kind.load_dialect_impl(dialect)
    return has_domain and isinstance(kind, types.String) and not isinstance(kind, types.Enum)


def _check_factor(value: object, cast: str) -> None:
    """Raises an error if a factor's fraction is so small that it may be a rounding error."""
    if _would_change(value, FACTOR, cast) and not _would_change(value, DECORATED, cast):
        raise sql.DataError(
            "a TypeDecorator for an integer column bound a number that is almost whole, and its "
            "fraction could change a product or a quotient; call round() in the decorator, or give "
            "the parameter the type Numeric to keep the fraction"
        )


def _note_proxy(connection: Any, _record: object, proxy: object) -> None:
    """Lets a connection keep its proxy alive during a transaction. The hook `do_begin` would miss
    the statements of a raw cursor, which SQLAlchemy never sees."""
    connection._pool_proxy = weakref.ref(proxy)


def _replace_if_expired(connection: Any, _record: object, _proxy: object) -> None:
    """Makes the pool reconnect, so that its `connect` listeners make their settings again."""
    if EXPIRED in connection._settings.expected.values():
        raise exc.DisconnectionError("the connection's settings ended with their unit of work")


def _unsupported_mode(option: str, fix: str) -> Exception:
    return exc.ArgumentError(
        f"{option}=True is not supported, because a handler's transaction is nested in the "
        f"message's transaction, which the host has already begun; {fix}"
    )


class _Connection(sql.Connection):
    def _run(self, statement: str, parameters: Any) -> Any:
        """Removes each marked cast that would change its parameter. The compiler cannot decide
        this, because a compiled statement is cached and run with many values."""
        values = parameters if isinstance(parameters, Mapping) else {}
        has_derived_fraction = False

        def resolve(found: re.Match[str]) -> str:
            nonlocal has_derived_fraction
            placeholder, name, mark, cast, derived = found.groups("")
            if mark == FACTOR:
                _check_factor(values.get(name), cast)
            is_lossy = _would_change(values.get(name), mark, cast)
            has_derived_fraction |= is_lossy and bool(derived)
            return placeholder + (FRACTION if is_lossy else cast)

        def divide(found: re.Match[str]) -> str:
            if not has_derived_fraction and FRACTION not in found[0]:
                return f"{found[1]} / {found[2]}"
            return _truncated_quotient(*(it.replace(FRACTION, "") for it in found.groups()))

        statement = MARKED_CAST.sub(resolve, statement)
        divisions = 1
        while divisions:
            statement, divisions = DIVISION.subn(divide, statement)
        return super()._run(statement.replace(FRACTION, ""), parameters)


class _Compiler(base.PGCompiler):
    """Passes the nearest enclosing operator to each parameter, in the option `used_by`."""

    _derived_depth = 0

    def _in_derived_table(self, visit: Any, *arguments: Any, **options: Any) -> Any:
        self._derived_depth += 1
        try:
            return visit(*arguments, **options)
        finally:
            self._derived_depth -= 1

    def visit_alias(self, *arguments: Any, **options: Any) -> Any:
        return self._in_derived_table(super().visit_alias, *arguments, **options)

    def visit_cte(self, *arguments: Any, **options: Any) -> Any:
        return self._in_derived_table(super().visit_cte, *arguments, **options)

    def visit_values(self, *arguments: Any, **options: Any) -> Any:
        return self._in_derived_table(super().visit_values, *arguments, **options)

    def visit_binary(self, binary: Any, *arguments: Any, **options: Any) -> str:
        options["used_by"] = binary.operator
        text: str = super().visit_binary(binary, *arguments, **options)
        return text

    def visit_expression_clauselist(self, clauselist: Any, **options: Any) -> str:
        # SQLAlchemy flattens `a * b * c` into one list. The bounds of BETWEEN are a list too.
        if clauselist.operator is not operators.and_:
            options["used_by"] = clauselist.operator
        text: str = super().visit_expression_clauselist(clauselist, **options)
        return text

    def visit_cast(self, cast: Any, **options: Any) -> str:
        options["used_by"] = None
        text: str = super().visit_cast(cast, **options)
        return text

    def visit_floordiv_binary(self, binary: Any, operator: Any, **options: Any) -> str:
        operands = (binary.left, binary.right)
        if all(it.type._type_affinity is types.Integer for it in operands):
            dividend, divisor = (self.process(it, **options) for it in operands)
            if not all(is_integer(it) for it in operands):
                return _truncated_quotient(dividend, divisor)
            return f"/*oncue-divide*/{dividend}/*oncue-by*/ / {divisor}/*oncue-divided*/"
        text: str = super().visit_floordiv_binary(binary, operator, **options)
        return text

    def visit_bindparam(self, bindparam: Any, *arguments: Any, **options: Any) -> str:
        """Adjusts the mark of a parameter's cast to its operator."""
        text: str = super().visit_bindparam(bindparam, *arguments, **options)
        operator = options.get("used_by")
        operator = CUSTOM_OPERATORS.get(getattr(operator, "opstring", ""), operator)
        if operator in FACTOR_OPERATORS:
            return text.replace(DECORATED, FACTOR)
        if operator in ORDER_OPERATORS:
            return re.sub(f"(?:{MARKS})(?=::DATE)", ORDERED, text)
        return text

    def render_bind_cast(self, type_: Any, dbapi_type: Any, sqltext: str) -> str:
        """Casts a parameter without changing its value. SQLAlchemy gives a parameter the type of
        the column next to it, which would round the rate in `price * rate` to the price's scale."""
        cast: str = super().render_bind_cast(type_, _without_domain(dbapi_type), "")
        if cast.removesuffix("[]") in NARROWING_CASTS:
            mark = DECORATED if isinstance(type_, types.TypeDecorator) else IMPLIED
            return sqltext + mark + cast + (DERIVED if self._derived_depth else "")
        return sqltext + LIMITED_TYPE.sub(_without_limit, cast)


class _Array(ARRAY[Any]):
    render_bind_cast = True

    def bind_processor(self, dialect: Any) -> Any:
        """Refuses other values than strings for a text domain, whose cast would cut them."""
        convert: Any = super().bind_processor(dialect)
        if not _is_text_domain(self.item_type, dialect):
            return convert

        def checked(value: Any) -> Any:
            items = convert(value)
            if not all(it is None or isinstance(it, str) for it in items or ()):
                raise sql.DataError("an array of a text domain takes only strings; call str()")
            return items

        return checked

    def result_processor(self, dialect: Any, coltype: object) -> Any:
        """Refuses an array that arrives as text, which SQLAlchemy would split into characters."""
        convert = super().result_processor(dialect, coltype)
        if isinstance(self.item_type, types.Enum):
            return convert

        def checked(value: Any) -> Any:
            if isinstance(value, str):
                raise sql.DataError(
                    "an array with several dimensions, other bounds or a custom element type "
                    "cannot be read as a list; select to_jsonb(column), or cast it to text[]"
                )
            return convert(value)

        return checked


class _Int2Vector(pg_catalog._SpaceVector, pg_catalog.INT2VECTOR):
    """Parses the catalog's lists of index columns, which arrive as text."""


class Dialect(base.PGDialect):
    driver = "oncue"
    statement_compiler = _Compiler
    default_paramstyle = sql.paramstyle
    supports_statement_cache = True
    supports_sane_multi_rowcount = True
    supports_native_json_deserialization = True
    dialect_injects_custom_json_deserializer = True
    # pg8000 also lets the server infer the parameters' types, so it needs the same casts.
    colspecs = {
        kind: implementation
        for kind, implementation in pg8000.PGDialect_pg8000.colspecs.items()
        if not issubclass(kind, ranges.AbstractRange)
    } | {types.ARRAY: _Array, pg_catalog.INT2VECTOR: _Int2Vector}
    colspecs |= {ranges.AbstractSingleRange: SingleRange, ranges.AbstractMultiRange: MultiRange}
    _last_settings = Settings(None)

    @classmethod
    def import_dbapi(cls) -> Any:
        return sql

    @classmethod
    def get_pool_class(cls, url: Any) -> type[pool.Pool]:
        return pool.NullPool

    @classmethod
    def engine_created(cls, engine: Any) -> None:
        event.listen(engine, "checkout", _replace_if_expired)
        event.listen(engine, "checkout", _note_proxy)

    def create_connect_args(self, url: Any) -> tuple[list[Any], dict[str, Any]]:
        if url.host or url.port or url.username or url.password or url.query:
            raise exc.ArgumentError(
                "the host has the address and the credentials of a database; "
                "use the URL postgresql+oncue:// or postgresql+oncue:///NAME"
            )
        return [url.database or None], {}

    def connect(self, *arguments: Any, **options: Any) -> Any:
        connection = _Connection(*arguments, **options)
        connection.parse_json = self._json_deserializer or connection.parse_json
        # An engine normally reuses its connection, so a handler may rely on earlier settings.
        earlier = self._last_settings.expected.items()
        connection._settings.expected = {name: it for name, it in earlier if it is not EXPIRED}
        self._last_settings = connection._settings
        return connection

    def is_disconnect(self, e: Exception, connection: Any, cursor: Any) -> bool:
        return isinstance(e, SettingExpired)

    def set_readonly(self, connection: Any, value: bool) -> None:
        if value:
            fix = "remove the option, and use SET ROLE with a role that may only read"
            raise _unsupported_mode("postgresql_readonly", fix)

    def set_deferrable(self, connection: Any, value: bool) -> None:
        if value:
            raise _unsupported_mode("postgresql_deferrable", "remove the option")

    def do_rollback_to_savepoint(self, connection: Any, name: str) -> None:
        """Also releases the savepoint, which SQLAlchemy never uses again, because the host limits
        the number of open savepoints."""
        super().do_rollback_to_savepoint(connection, name)
        self.do_release_savepoint(connection, name)

    def do_ping(self, dbapi_connection: Any) -> bool:
        """Sends nothing, because the host checks its own connections."""
        return True

    def initialize(self, connection: Any) -> None:
        """Reads the server's settings in one statement, because every instance repeats this."""
        database = connection.connection.dbapi_connection.database
        row = sql.connect(database, autocommit=True).execute(SETTINGS).fetchall()[0]
        self._server = SimpleNamespace(
            version=divmod(row[0], 10000), schema=row[1], isolation=row[2].upper(), strings=row[3]
        )
        super().initialize(connection)

    def _get_server_version_info(self, connection: Any) -> Any:
        return self._server.version

    def _get_default_schema_name(self, connection: Any) -> Any:
        return self._server.schema

    def _set_backslash_escapes(self, connection: Any) -> None:
        self._backslash_escapes = self._server.strings == "off"

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        return self._server.isolation

    def get_isolation_level_values(self, dbapi_connection: Any) -> Any:
        """Returns the levels that need no change, because the host has begun the transaction."""
        return ("AUTOCOMMIT", "READ COMMITTED")

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        dbapi_connection.autocommit = level == "AUTOCOMMIT"
