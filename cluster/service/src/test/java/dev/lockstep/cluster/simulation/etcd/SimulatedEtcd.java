package dev.lockstep.cluster.simulation.etcd;

import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.simulation.etcd.SimulatedStore.Snapshot;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.BiPredicate;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// An etcd cluster in a [Simulator]. A member runs while its machine is on, and serves while it reaches a majority.
///
/// All members share one `EtcdStore`, so an election takes no time. An idle cluster has one timer for each lease.
public final class SimulatedEtcd {
    /// The machine of an etcd that `cluster init` has not configured.
    public static final String EXTERNAL = "etcd";

    private static final int PORT = 2379;
    private static final long SIZE_BYTES = 1 << 20;
    private static final long QUOTA_BYTES = 2L << 30;

    /// Runs around each call, on the calling thread. It can kill the caller's process. A mirror's reads bypass it.
    public interface Interceptor {
        /// Runs before a request is sent.
        ///
        /// @throws IOException to lose the request
        default void before(String machine, String method, ObjectNode request) throws IOException {}

        /// Runs when etcd has executed a request.
        ///
        /// @throws IOException to lose the reply
        default void after(String machine, String method, ObjectNode request) throws IOException {}
    }

    /// @param started false from its addition until [#startMember]
    private record Member(long id, String machine, boolean started) {}

    final Topology topology;
    final boolean isManaged;
    final List<SimulatedMirror> mirrors = new ArrayList<>();
    Interceptor interceptor = new Interceptor() {};

    private final Simulator simulator = Simulator.current();
    private final SimulatedStore store = new SimulatedStore(change -> mirrors.forEach(it -> it.offer(change)));
    private final List<Member> members = new ArrayList<>();
    private final Map<Long, Simulator.Timer> expiries = new HashMap<>();
    private final Set<String> stopped = new HashSet<>();

    /// The IP addresses in the peer URLs by ID, and those at which the members listen by machine. The default is the
    /// machine's name.
    private final Map<Long, String> peerAddresses = new HashMap<>();

    private final Map<String, String> boundAddresses = new HashMap<>();
    private BiPredicate<String, String> trust = (_, _) -> true;
    private List<Member> serving = List.of();
    private long lastMember;
    private boolean available = true;

    /// @param memberMachines [#EXTERNAL] alone, or the hosts on which `cluster init` has configured members
    public SimulatedEtcd(Topology topology, List<String> memberMachines) {
        this.topology = topology;
        isManaged = !memberMachines.contains(EXTERNAL);
        memberMachines.forEach(machine -> members.add(new Member(++lastMember, machine, true)));
        topology.onChange(this::elect);
        elect();
    }

    /// Returns a new client on a machine, with the present [#options] and the catalog's time-out.
    public EtcdClient client(String machine) {
        return new SimulatedEtcdClient(this, machine, options().members());
    }

    /// Returns a new client on a machine that knows only some addresses.
    public EtcdClient client(String machine, List<Address> configured) {
        return new SimulatedEtcdClient(this, machine, configured);
    }

    /// Returns the options for the present members.
    public ArbiterOptions options() {
        List<Address> addresses = members.stream()
                .<Address>map(it -> new Address.Tcp(boundAddress(it.machine()), PORT))
                .toList();
        return new ArbiterOptions(addresses, null, null, isManaged ? Path.of(EtcdMember.DIRECTORY) : null, null);
    }

    /// Returns the keys, for checks that take no time.
    public SimulatedStore store() {
        return store;
    }

    public void setInterceptor(Interceptor next) {
        interceptor = next;
    }

    /// Starts or stops all members. A stopped member refuses connections.
    public void setAvailable(boolean running) {
        available = running;
        elect();
    }

    /// Raises or clears the alarm NOSPACE.
    public void setAlarm(boolean active) {
        store.setFull(active);
    }

    /// Whether any member reaches a majority.
    public boolean hasLeader() {
        return !serving.isEmpty();
    }

    public Snapshot snapshot() {
        return store.snapshot();
    }

    /// Restarts the members from a snapshot. The revision goes back, and the snapshot's leases begin again.
    public void restore(Snapshot snapshot) {
        store.restore(snapshot);
        renewLeases();
        mirrors.forEach(SimulatedMirror::endWatch);
    }

    /// Restarts the members without data.
    public void wipe() {
        restore(Snapshot.EMPTY);
    }

    /// Sets whether the member on a machine, the second argument, completes a TLS handshake with another machine.
    void setTrust(BiPredicate<String, String> next) {
        trust = next;
    }

    boolean trusts(String client, String member) {
        return trust.test(client, member);
    }

    void setStopped(String machine, boolean isStopped) {
        boolean _ = isStopped ? stopped.add(machine) : stopped.remove(machine);
        elect();
    }

    /// Sets the IP address at which the member of a machine listens.
    void bind(String machine, String ip) {
        boundAddresses.put(machine, ip);
    }

    String boundAddress(String machine) {
        return boundAddresses.getOrDefault(machine, machine);
    }

    private String peerAddress(Member member) {
        return peerAddresses.getOrDefault(member.id(), member.machine());
    }

    /// Two members are linked if one of them can be dialled.
    private boolean isAtPeerAddress(Member member) {
        return peerAddress(member).equals(boundAddress(member.machine()));
    }

    boolean hasMemberOn(String machine) {
        return memberOn(machine).isPresent();
    }

    /// Starts the member that was added for a machine.
    void startMember(String machine) {
        members.replaceAll(it -> it.machine().equals(machine) ? new Member(it.id(), machine, true) : it);
        elect();
    }

    /// Determines which members serve, after a change.
    void elect() {
        boolean hadLeader = hasLeader();
        serving = members.stream().filter(it -> reachesMajority(it, members)).toList();
        if (hadLeader != hasLeader()) {
            renewLeases();
        }
        mirrors.forEach(SimulatedMirror::checkWatch);
    }

    private boolean reachesMajority(Member member, List<Member> voters) {
        long reached = voters.stream().filter(it -> areLinked(member, it)).count();
        return reached > voters.size() / 2;
    }

    private boolean areLinked(Member one, Member other) {
        return isRunning(one)
                && isRunning(other)
                && (one.equals(other) || isAtPeerAddress(one) || isAtPeerAddress(other))
                && topology.connects(one.machine(), other.machine())
                && trusts(one.machine(), other.machine())
                && trusts(other.machine(), one.machine());
    }

    private boolean isRunning(Member member) {
        return available && member.started() && !stopped.contains(member.machine());
    }

    /// No lease expires without a leader, and a new leader gives each its full time.
    private void renewLeases() {
        expiries.values().forEach(Simulator.Timer::cancel);
        expiries.clear();
        if (hasLeader()) {
            store.leases().keySet().forEach(this::renewLease);
        }
    }

    private void renewLease(long id) {
        Long seconds = store.leases().get(id);
        if (seconds != null) {
            Simulator.Timer previous = expiries.put(id, simulator.after(Duration.ofSeconds(seconds), () -> {
                expiries.remove(id);
                store.expire(id);
            }));
            if (previous != null) {
                previous.cancel();
            }
        }
    }

    private Optional<Member> memberOn(String machine) {
        return members.stream().filter(it -> it.machine().equals(machine)).findFirst();
    }

    /// Whether a machine that is on accepts connections to etcd.
    boolean listens(String machine) {
        return memberOn(machine).filter(this::isRunning).isPresent();
    }

    /// Whether a machine has a member that reaches a majority.
    boolean serves(String machine) {
        for (Member member : serving) {
            if (member.machine().equals(machine)) {
                return true;
            }
        }
        return false;
    }

    /// Whether a member responds to a method without a majority.
    static boolean isLocal(String method) {
        return method.equals("maintenance/status") || method.equals("cluster/member/list");
    }

    /// Executes a request on the member of a machine.
    JsonNode execute(String machine, String method, ObjectNode request) throws IOException {
        return switch (method) {
            case "maintenance/status" -> status(machine);
            case "maintenance/alarm" -> alarms();
            case "cluster/member/list" -> listMembers();
            case "cluster/member/add" -> addMember(peerAddress(request));
            case "cluster/member/update" -> {
                peerAddresses.put(request.path("ID").asLong(), peerAddress(request));
                elect();
                yield listMembers();
            }
            case "cluster/member/remove" -> removeMember(request.path("ID").asLong());
            case "lease/grant", "lease/keepalive" -> {
                ObjectNode response = store.call(method, request);
                renewLease(response.findPath("ID").asLong());
                yield response;
            }
            default -> store.call(method, request);
        };
    }

    private JsonNode status(String machine) {
        ObjectNode status = Json.object()
                .put("dbSize", Long.toString(store.isFull() ? QUOTA_BYTES : SIZE_BYTES))
                .put("dbSizeQuota", Long.toString(QUOTA_BYTES));
        status.putObject("header")
                .put("member_id", Long.toString(memberOn(machine).orElseThrow().id()));
        if (serves(machine)) {
            status.put("leader", Long.toString(serving.getFirst().id()));
        } else {
            status.withArrayProperty("errors").add("etcdserver: no leader");
        }
        if (store.isFull()) {
            status.withArrayProperty("errors").add("memberID:1 alarm:NOSPACE ");
        }
        return status;
    }

    private JsonNode alarms() {
        ObjectNode response = Json.object();
        if (store.isFull()) {
            response.putArray("alarms").addObject().put("alarm", "NOSPACE");
        }
        return response;
    }

    /// Returns the series that show which other members the member of a machine is connected to.
    String metrics(String machine) {
        Member own = memberOn(machine).orElseThrow();
        StringBuilder metrics = new StringBuilder("etcd_server_has_leader %d\n".formatted(serves(machine) ? 1 : 0));
        for (Member peer : members) {
            if (!peer.equals(own) && areLinked(own, peer)) {
                metrics.append(
                        "etcd_network_active_peers{Local=\"%x\",Remote=\"%x\"} 1\n".formatted(own.id(), peer.id()));
            }
        }
        return metrics.toString();
    }

    private JsonNode listMembers() {
        ObjectNode response = Json.object();
        for (Member member : members) {
            ObjectNode listed =
                    response.withArrayProperty("members").addObject().put("ID", Long.toString(member.id()));
            listed.putArray("peerURLs").add("https://" + peerAddress(member) + ":" + (PORT + 1));
            if (member.started()) {
                listed.putArray("clientURLs").add("https://" + boundAddress(member.machine()) + ":" + PORT);
            }
        }
        return response;
    }

    private static String peerAddress(ObjectNode request) {
        return ((Address.Tcp) Address.parse(
                        URI.create(request.at("/peerURLs/0").asString()).getAuthority()))
                .host();
    }

    private JsonNode addMember(String ip) throws IOException {
        String machine = Topology.machineAt(ip);
        if (memberOn(machine).isPresent()) {
            throw new IOException("etcdserver: Peer URLs already exists");
        }
        if (serving.size() < members.size()) {
            throw new IOException("etcdserver: unhealthy cluster");
        }
        members.add(new Member(++lastMember, machine, false));
        peerAddresses.put(lastMember, ip);
        bind(machine, ip);
        elect();
        return listMembers();
    }

    private JsonNode removeMember(long id) throws IOException {
        List<Member> others = members.stream().filter(it -> it.id() != id).toList();
        if (others.size() == members.size()) {
            throw new IOException("etcdserver: member not found");
        }
        if (others.stream().noneMatch(it -> reachesMajority(it, others))) {
            throw new IOException("etcdserver: unhealthy cluster");
        }
        members.retainAll(others);
        elect();
        return listMembers();
    }
}
