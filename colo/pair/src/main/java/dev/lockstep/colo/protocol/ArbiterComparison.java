package dev.lockstep.colo.protocol;

import dev.lockstep.colo.arbiter.StoreIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// Finds out whether the nodes of a volume use the same etcd cluster. Two clusters would each grant a claim.
///
/// A primary sends the [ID of its store][StoreIdentity#storeId] before each join and after each change. A secondary
/// claims the role only in that store. An empty ID is unknown, and differs from none. Thread-safe.
public final class ArbiterComparison {
    private static final String COMMAND = "colo-compare-arbiter";
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Runs a command on a peer's monitor.
    @FunctionalInterface
    public interface Transport {
        JsonNode execute(String member, LinkProtocol.Call call) throws IOException, InterruptedException;
    }

    private record Request(
            @Argument("The sender's name as a member; empty in a pair.")
            String primary,

            @Argument("The ID of the sender's etcd cluster; empty if it is unknown.")
            String store) {}

    private record Exchange(String ours, String theirs) {}

    private final StoreIdentity client;
    private final Supplier<ReplicaState> node;
    private final Transport transport;

    /// This node's last exchange as the primary, by member.
    private final Map<String, Exchange> sent = new ConcurrentHashMap<>();

    /// The ID that each primary has sent last.
    private final Map<String, String> received = new ConcurrentHashMap<>();

    /// The members with which [#refresh] has an exchange in progress.
    private final Set<String> refreshing = ConcurrentHashMap.newKeySet();

    /// Why a claim was withheld since this node was last in sync. The primary may have continued in another store.
    private volatile @Nullable String withheld;

    public ArbiterComparison(StoreIdentity client, Supplier<ReplicaState> node, Transport transport) {
        this.client = client;
        this.node = node;
        this.transport = transport;
    }

    static Command<?> command(LinkProtocol.Receiver node) {
        return new Command<>(
                COMMAND,
                "Between nodes: exchanges the IDs of the etcd clusters that they use.",
                Request.class,
                it -> Json.object().put("store", node.compareArbiter(it.primary(), it.store())));
    }

    /// Records the ID that a primary has sent, and returns this node's.
    public String receive(String primary, String store) throws InterruptedException {
        received.put(primary, store);
        return storeIdAgainst(store);
    }

    /// Exchanges the IDs with a member, or with the peer of a pair.
    ///
    /// @throws IOException if the member may not have received this node's ID
    public void send(String member) throws IOException, InterruptedException {
        String ours = client.storeId();
        LinkProtocol.Call call = new LinkProtocol.Call(
                COMMAND, Json.object().put("primary", primary(node.get())).put("store", ours));
        String theirs = transport.execute(member, call).path("store").asString();
        sent.put(member, new Exchange(ours, theirs));
        if (!storeIdAgainst(theirs).equals(ours)) {
            send(member);
        }
    }

    /// Returns this node's ID. If that differs from another, it is read again, because etcd may have been replaced.
    private String storeIdAgainst(String other) throws InterruptedException {
        try {
            return differ(client.storeId(), other) ? client.readStoreId() : client.storeId();
        } catch (IOException _) {
            return client.storeId();
        }
    }

    /// Reads the ID again, and returns when every connected member has it.
    public void announce() throws IOException, InterruptedException {
        String ours = client.readStoreId();
        for (String member : node.get().sessions().values()) {
            if (!ours.equals(lastSent(member).ours())) {
                send(member);
            }
        }
    }

    /// Repeats, in the background, each exchange that is out of date or has shown a difference. It does not block.
    public void refresh() {
        ReplicaState now = node.get();
        if (now.state() == State.RUNNING && now.isConnected()) {
            withheld = null;
        }
        String ours = client.storeId();
        for (String member : now.sessions().values()) {
            Exchange last = lastSent(member);
            if ((!ours.equals(last.ours()) || differ(ours, last.theirs())) && refreshing.add(member)) {
                Thread.ofVirtual().name("colo-compare-arbiter").start(() -> {
                    try {
                        send(member);
                    } catch (IOException | InterruptedException e) {
                        LOG.debug("the arbiters were not compared: {}", e.getMessage());
                    } finally {
                        refreshing.remove(member);
                    }
                });
            }
        }
    }

    private Exchange lastSent(String member) {
        return sent.getOrDefault(member, new Exchange("", ""));
    }

    /// Rejects a secondary's claim in a store that its primary does not use.
    public void requireStoreOfPrimary() throws IOException, InterruptedException {
        String primary = primary(node.get());
        String theirs = received.getOrDefault(primary, "");
        if (!theirs.isEmpty() && !theirs.equals(client.readStoreId())) {
            withheld = describe(primary) + ". If the primary is permanently lost, run `lockstep colo failover --force`";
        }
        String reason = withheld;
        if (reason != null) {
            throw new IOException(reason);
        }
    }

    /// Forgets the primaries' stores, because the operator confirms that no primary is running.
    public void override() {
        received.clear();
        withheld = null;
    }

    /// Describes a difference; null if none is known.
    public @Nullable String fault() {
        ReplicaState now = node.get();
        String ours = client.storeId();
        if (now.role() == Role.SECONDARY) {
            return differ(ours, received.getOrDefault(primary(now), "")) ? describe(primary(now)) : null;
        }
        for (Map.Entry<String, Exchange> last : sent.entrySet()) {
            if (differ(last.getValue().ours(), last.getValue().theirs())
                    && now.sessions().containsValue(last.getKey())) {
                return describe(last.getKey());
            }
        }
        return null;
    }

    private static boolean differ(String one, String other) {
        return !one.isEmpty() && !other.isEmpty() && !one.equals(other);
    }

    private static String primary(ReplicaState node) {
        return node.membership().map(Membership::primary).orElse(Member.PEER);
    }

    private static String describe(String member) {
        return "this node and %s use different etcd clusters, so the secondary cannot take over; give all nodes an --arbiter that names only members of one cluster"
                .formatted(member.equals(Member.PEER) ? "its peer" : member);
    }
}
