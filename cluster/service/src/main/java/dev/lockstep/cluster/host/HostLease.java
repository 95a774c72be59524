package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Publishes a host's [Presence] under an etcd lease, and renews the lease. One thread at a time may use it.
public final class HostLease {
    private final CatalogStore store;
    private final String host;
    private final Duration timeToLive;

    /// The ID of the lease; 0 if there is none.
    private long id;

    private long renewedNanos;
    private @Nullable Presence published;

    public HostLease(CatalogStore store, String host, Duration timeToLive) {
        this.store = store;
        this.host = host;
        this.timeToLive = timeToLive;
    }

    /// Renews the lease after a third of its time, or obtains a new one. It writes a revision only if etcd does not
    /// have this presence.
    public void renew(Presence presence) throws IOException, InterruptedException {
        boolean isPublished = presence.equals(published)
                && presence.equals(store.view().online().get(host));
        long now = Time.nanos();
        if (id != 0 && isPublished && now - renewedNanos < timeToLive.toNanos() / 3) {
            return;
        }
        EtcdClient etcd = store.etcd();
        if (id == 0
                || etcd.call("lease/keepalive", lease())
                                .path("result")
                                .path("TTL")
                                .asLong()
                        <= 0) {
            published = null;
            id = etcd.call("lease/grant", Json.object().put("TTL", timeToLive.toSeconds()))
                    .path("ID")
                    .asLong();
        }
        renewedNanos = now;
        if (published == null || !isPublished) {
            JsonNode _ = etcd.call(
                    "kv/put",
                    CatalogStore.key(CatalogStore.ONLINE + host)
                            .put("value", Etcd.encode(RecordJson.text(presence)))
                            .put("lease", Long.toString(id)));
            published = presence;
        }
    }

    /// Ends the lease, so that the other hosts see at once that this one has stopped.
    public void revoke() throws IOException, InterruptedException {
        if (id != 0) {
            ObjectNode lease = lease();
            id = 0;
            JsonNode _ = store.etcd().call("lease/revoke", lease);
        }
    }

    private ObjectNode lease() {
        return Json.object().put("ID", Long.toString(id));
    }
}
