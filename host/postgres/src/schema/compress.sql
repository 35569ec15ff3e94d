-- The server's cost goes by the bytes that it stores. LZ4 takes JSON to a third and gives up quickly on the rest;
-- pglz would be slower than the disk. Hosts notice nothing, so this is no migration: where it cannot be done now
-- (no LZ4, a dump is running), the next start tries again. A column whose compression is set is left alone.
DO $$
DECLARE
    plain regclass;
BEGIN
    -- Appends queue behind the wait for the lock.
    SET LOCAL lock_timeout = 50;
    FOR plain IN
        SELECT attrelid FROM pg_attribute
        WHERE attrelid IN (to_regclass('log'), to_regclass('base_parts'))
            AND attname = 'batch' AND attcompression = ''
    LOOP
        EXECUTE format('ALTER TABLE %s ALTER batch SET STORAGE EXTENDED, ALTER batch SET COMPRESSION lz4', plain);
    END LOOP;
EXCEPTION WHEN feature_not_supported OR lock_not_available OR insufficient_privilege OR disk_full THEN
    NULL;
END $$
