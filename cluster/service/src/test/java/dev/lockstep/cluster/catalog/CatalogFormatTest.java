package dev.lockstep.cluster.catalog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

/// The catalog in a cluster whose hosts run different releases.
class CatalogFormatTest {
    private static final Presence OLD = new Presence(0, null, Set.of(), 0, null, Links.INTACT, Map.of());

    private static Catalog withHosts(String... names) {
        CatalogEdit edit = new CatalogEdit();
        for (String name : names) {
            edit.put(new HostRecord(name, "", name + ":1", name + ":2", 0, HostRecord.Mode.ACTIVE));
        }
        return Catalog.EMPTY.with(edit);
    }

    private static ClusterView view(Catalog catalog, Map<String, Presence> online) {
        return new ClusterView(catalog, online, Map.of(), Map.of(), null);
    }

    private static Catalog register(Catalog catalog, String host, Map<String, Presence> online) {
        return catalog.with(HostVersion.register(view(catalog, online), host));
    }

    @Test
    void a_feature_names_the_older_hosts_and_the_format_rises_with_the_last() {
        Catalog catalog = register(withHosts("a", "b", "c"), "a", Map.of("b", OLD));
        assertEquals(1, catalog.format());
        ClusterView mixed = view(catalog, Map.of("b", OLD));
        assertTrue(Feature.VOLUME_IDS.obstacle(mixed).orElseThrow().contains("newer release on b, c;"));
        assertEquals(Optional.empty(), Feature.VOLUME_IDS.obstacle(mixed, List.of("a")));

        catalog = register(register(catalog, "b", Map.of()), "c", Map.of());
        assertEquals(HostVersion.CURRENT.format(), catalog.format());
        assertEquals(Optional.empty(), Feature.VOLUME_IDS.obstacle(view(catalog, Map.of())));
        assertEquals(
                Map.of(), HostVersion.register(view(catalog, Map.of()), "a").changes());
    }

    @Test
    void a_downgraded_host_counts_as_older_also_when_it_is_offline() {
        Catalog upgraded = register(register(withHosts("a", "b"), "a", Map.of()), "b", Map.of());
        Catalog corrected = register(upgraded, "a", Map.of("b", OLD));
        assertEquals(HostVersion.FIRST, HostVersion.of(view(corrected, Map.of()), "b"));
    }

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
}
