package dev.lockstep.cluster.pool;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DirectoryPoolTest {
    private static final VolumeRecord VOLUME =
            new VolumeRecord("vm1", "01", 1 << 20, 1, List.of("a"), Set.of(), null, null);

    @TempDir
    Path directory;

    private DirectoryPool pool() throws IOException {
        DirectoryPool pool = new DirectoryPool(directory.resolve("pool"), "a");
        pool.initialize();
        return pool;
    }

    @Test
    void a_replica_is_never_overwritten() throws IOException {
        Pool pool = pool();
        Pool.Replica replica = pool.create(VOLUME);
        assertEquals(1 << 20, Files.size(replica.image()));
        assertEquals(Optional.of(replica), pool.find(VOLUME));
        assertThrows(IOException.class, () -> pool.create(VOLUME));
        pool.delete(VOLUME);
        assertEquals(Map.of(), pool.list());
    }

    @Test
    void what_a_crash_leaves_is_not_a_replica() throws IOException {
        Pool pool = pool();
        Files.writeString(
                Files.createDirectory(directory.resolve("pool/vm1@01~")).resolve("disk.raw"), "old");
        assertEquals(Map.of(), pool.list());
        assertArrayEquals(
                new byte[1 << 20], Files.readAllBytes(pool.create(VOLUME).image()));
    }

    @Test
    void a_new_image_does_not_inherit_a_state_file() throws IOException {
        Pool pool = pool();
        Pool.Replica replica = pool.create(VOLUME);
        Files.writeString(replica.state(), "in sync");
        Files.delete(replica.image());
        assertFalse(Files.exists(pool.create(VOLUME).state()));
    }

    @Test
    void an_adopted_image_outlives_its_replica() throws IOException {
        Pool pool = pool();
        Path image = Files.writeString(directory.resolve("old.raw"), "data");
        assertEquals(
                "data",
                Files.readString(pool.adopt(VOLUME, new VolumeRecord.Image(image.toString(), "raw"))
                        .image()));
        pool.delete(VOLUME);
        assertEquals("data", Files.readString(image));
    }

    @Test
    void an_unmounted_or_foreign_pool_is_not_used() throws IOException {
        Pool unmounted = new DirectoryPool(directory, "a");
        assertTrue(String.valueOf(assertThrows(IOException.class, () -> unmounted.create(VOLUME))
                        .getMessage())
                .contains("is missing"));
        Pool _ = pool();
        DirectoryPool foreign = new DirectoryPool(directory.resolve("pool"), "b");
        assertTrue(String.valueOf(
                        assertThrows(IOException.class, foreign::initialize).getMessage())
                .contains("belongs to the host 'a'"));
    }

    @Test
    void the_catalog_is_saved_and_a_damaged_one_counts_as_empty() throws IOException {
        Pool pool = pool();
        pool.saveCatalog(Catalog.EMPTY.with(new CatalogEdit().put(VOLUME).put("volumes/../x", "{}")));
        assertEquals(Map.of("vm1", VOLUME), pool.loadCatalog().volumes());
        assertEquals(Set.of("volumes/../x"), pool.loadCatalog().faults().keySet());
        assertEquals(
                PosixFilePermissions.fromString("rw-------"),
                Files.getPosixFilePermissions(directory.resolve("pool/catalog.json")));
        Files.writeString(directory.resolve("pool/catalog.json"), "{\"entries\":");
        assertEquals(Map.of(), pool.loadCatalog().volumes());
    }
}
