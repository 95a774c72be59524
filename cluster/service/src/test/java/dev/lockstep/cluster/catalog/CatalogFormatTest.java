package dev.lockstep.cluster.catalog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

/// The catalog in a cluster whose hosts run different releases.
class CatalogFormatTest {
    @Test
    void a_rewritten_record_keeps_unknown_fields_but_not_removed_entries() throws IOException {
        Catalog base = Catalog.of(Map.of("volumes/v", """
            {"name": "v", "id": "1", "sizeBytes": 512, "replicas": 1, "hosts": ["a"], "surplus": [], "later": {"x": 1},
             "origin": {"host": "a", "nested": true, "images": {"a": {"path": "/a", "format": "raw"}}}}"""));
        VolumeRecord before = Objects.requireNonNull(base.volumes().get("v"));
        VolumeRecord next = new VolumeRecord(
                "v", "1", 1024, 1, before.hosts(), Set.of(), new VolumeRecord.Origin("a", Map.of()), null);
        Catalog after = base.with(new CatalogEdit().put(next).over(base));
        assertEquals(next, after.volumes().get("v"));
        JsonNode stored = Json.parse(after.get("volumes/v").orElseThrow());
        assertEquals(1, stored.at("/later/x").asInt());
        assertTrue(stored.at("/origin/nested").asBoolean());
    }

    @Test
    void a_recovery_keeps_the_format_that_a_diverged_copy_needs() {
        Catalog plain = Catalog.EMPTY.with(new CatalogEdit()
                .put(new ClusterSettings("id", 600, 1))
                .put(Catalog.HEAD, "3 cc aa")
                .put(Catalog.FORMAT, "4"));
        Catalog encrypted =
                plain.with(new CatalogEdit().put(Catalog.HEAD, "2 bb ab").put(Catalog.FORMAT, "5"));
        assertEquals(5, plain.merge(encrypted).format());
        assertEquals(5, encrypted.merge(plain).format());
    }
}
