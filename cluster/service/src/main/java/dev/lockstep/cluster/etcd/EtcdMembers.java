package dev.lockstep.cluster.etcd;

import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMember.State;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Shows and changes the members of the etcd that `cluster init` has configured. Thread-safe.
///
/// A change keeps etcd's majority. etcd rejects a removal that would lose it, and a member is added only to an even
/// number of members, whose majority it does not raise. A change that is interrupted is completed by repeating it.
public final class EtcdMembers {
    /// The catalog's key for the members' addresses, as a value of `--etcd`. The commands that change them write it.
    private static final String KEY = "etcd";

    private static final String SCHEME = "https://";

    /// etcd rejects changes until its members have been connected for 5 s.
    private static final Duration CHANGE_TIMEOUT = Duration.ofSeconds(10);

    private static final Duration RETRY_DELAY = Duration.ofMillis(200);

    private static final Duration ANNOUNCEMENT_INTERVAL = Duration.ofSeconds(2);

    private record Endpoints(
            @Argument("The members' addresses for clients.") List<String> addresses) {}

    private static final Call<Endpoints, Nothing> ANNOUNCE = Call.internal(
            "x-host-etcd-addresses",
            "Announces the addresses of etcd's members to a host without a lease.",
            Endpoints.class,
            Nothing.class);

    private record Request(String method, ObjectNode arguments) {
        static Request removal(EtcdMember member) {
            return new Request("cluster/member/remove", Json.object().put("ID", member.id()));
        }

        static Request addition(String host, int clientPort) {
            ObjectNode arguments = Json.object();
            arguments.putArray("peerURLs").add(SCHEME + new Address.Tcp(host, clientPort + 1));
            return new Request("cluster/member/add", arguments);
        }

        static Request update(EtcdMember member, String host) {
            return new Request(
                    "cluster/member/update",
                    addition(host, member.port()).arguments().put("ID", member.id()));
        }
    }

    private interface Goal {
        /// Returns the next request; empty if the goal is reached.
        Optional<Request> next(ClusterView view, List<EtcdMember> members) throws IOException;
    }

    private final LocalHost host;
    private final EtcdClient etcd;
    private final EtcdProbe probe;
    private final boolean isManaged;

    private final Object following = new Object();

    /// The addresses that the catalog had last. They must not replace an announced one. Guarded by `following`.
    private List<Address> followed = List.of();

    private volatile boolean isRenumbering;

    /// Makes this process use the members that the catalog lists, from now on.
    public EtcdMembers(LocalHost host) {
        this.host = host;
        etcd = host.store().etcd();
        probe = new EtcdProbe(etcd);
        Path certificates = host.config().etcd().certificates();
        isManaged = certificates != null && certificates.endsWith(EtcdMember.DIRECTORY);
        HostKeys keys = host.config().keys();
        isRenumbering = isManaged
                && !host.config().formerAddresses().isEmpty()
                && keys != null
                && keys.files().hasMember();
        if (isManaged) {
            follow();
            host.store().onEachChange(this::follow);
        }
    }

    private void follow() {
        synchronized (following) {
            published(host.view().catalog()).filter(it -> !it.equals(followed)).ifPresent(members -> {
                followed = members;
                etcd.updateMembers(members);
            });
        }
    }

    /// Returns the command through which a host that knows only former addresses finds etcd again.
    public Command<?> command() {
        return ANNOUNCE.perform(it -> {
            if (isManaged && !host.store().isConnected()) {
                etcd.updateMembers(it.addresses().stream().map(Address::parse).toList());
            }
        });
    }

    /// Whether etcd or the catalog may still have this host's member at a former address.
    public boolean isRenumbering() {
        return isRenumbering;
    }

    /// Runs one step of the loop that gives this host's member the address from `cluster set-address`, and
    /// announces the members to the hosts that are offline.
    public Duration renumber() throws IOException, InterruptedException {

        List<String> former = host.config().formerAddresses().stream()
                .map(it -> ip(it.toString()))
                .toList();
        if (!isManaged || !host.isMember(host.view())) {
            return Loop.UNTIL_WOKEN;
        }
        String ip = ip(host.config().listen().toString());
        if (isRenumbering) {
            change(
                    _ -> false,
                    (view, members) -> members.stream()
                            .filter(it -> former.contains(it.host())
                                    && hostsAt(view, it.host()).isEmpty())
                            .filter(_ -> memberAt(members, ip).isEmpty())
                            .findFirst()
                            .map(it -> Request.update(it, ip)));
            // A catalog that still has a former address keeps the member there.
            isRenumbering = !host.isMember(host.view());
        }
        ClusterView view = host.view();
        List<String> members = published(view.catalog()).orElse(List.of()).stream()
                .map(Address::toString)
                .toList();
        List<HostRecord> offline = view.catalog().presentHosts(it -> !view.isOnline(it));
        if (offline.isEmpty() || members.stream().map(EtcdMembers::ip).noneMatch(ip::equals)) {
            return Loop.UNTIL_WOKEN;
        }
        if (host.store().isConnected()) {
            var _ = host.peers().gather(offline, ANNOUNCE, new Endpoints(members));
        }
        return ANNOUNCEMENT_INTERVAL;
    }

    /// Returns the addresses in the catalog; empty if it has no valid ones.
    public static Optional<List<Address>> published(Catalog catalog) {
        try {
            return catalog.get(KEY)
                    .map(url -> ArbiterOptions.parse(url, null, null, null).members());
        } catch (IllegalArgumentException _) {
            return Optional.empty();
        }
    }

    /// Returns, for each member that this host is configured with, the hosts of the cluster at its address. It
    /// works without etcd.
    public static List<List<String>> hostsOfMembers(ClusterView view, ArbiterOptions configured) {
        return addresses(view, configured).stream()
                .map(it -> hostsAt(view, ip(it.toString())))
                .toList();
    }

    /// Returns the client addresses of the members. It works without etcd.
    public static List<Address> addresses(ClusterView view, ArbiterOptions configured) {
        return published(view.catalog()).orElse(configured.members());
    }

    /// Returns the members; none if the cluster uses an existing etcd.
    public List<EtcdMember> list() throws IOException, InterruptedException {
        return list(_ -> true);
    }

    /// @param isProbed selects IP addresses; the members at the others count as offline
    private List<EtcdMember> list(Predicate<String> isProbed) throws IOException, InterruptedException {
        if (!isManaged) {
            return List.of();
        }
        List<EtcdMember> members = new ArrayList<>();
        for (JsonNode member : etcd.call("cluster/member/list", Json.object()).path("members")) {
            String url = member.path("peerURLs").path(0).asString();
            boolean hasStarted = !member.path("clientURLs").isEmpty();
            if (!url.startsWith(SCHEME)
                    || !(Address.parse(url.substring(SCHEME.length())) instanceof Address.Tcp(String ip, int port))) {
                throw new IOException("etcd has the member %s, which Lockstep has not configured".formatted(url));
            }
            boolean responds = hasStarted && isProbed.test(ip) && etcd.responds(new Address.Tcp(ip, port - 1));
            State state = responds ? State.ONLINE : hasStarted ? State.OFFLINE : State.NEW;
            members.add(new EtcdMember(member.path("ID").asString(), ip, port - 1, state));
        }
        return members.stream().sorted(Comparator.comparing(EtcdMember::host)).toList();
    }

    /// Starts to examine the health of any etcd, also of an existing one.
    public EtcdProbe.Examination examine() {
        return probe.begin(isManaged);
    }

    /// Removes the member that runs on a host, if there is one.
    public void remove(HostRecord leaving, boolean force) throws IOException, InterruptedException {
        String ip = ip(leaving.listen());
        if (!isManaged) {
            return;
        }
        change(_ -> false, (view, members) -> {
            Optional<EtcdMember> member =
                    memberAt(members, ip).filter(_ -> hostsAt(view, ip).size() == 1);
            if (member.isPresent() && members.size() == 1) {
                throw new IOException("it runs etcd's only member");
            }
            if (member.isPresent() && members.size() == 2 && !force) {
                throw new IOException("etcd would have one member, and could not get more again; run"
                        + " `lockstep cluster add-etcd` on a third host first, or pass --force");
            }
            return member.map(Request::removal);
        });
    }

    /// Gives this host a member that is online or new. It replaces one that is offline on this host, or on no host.
    public void add() throws IOException, InterruptedException {
        if (!isManaged) {
            throw new IOException("Lockstep has not configured this etcd; change its members with etcdctl");
        }
        String ip = ip(host.config().listen().toString());
        change(_ -> true, (view, members) -> {
            Optional<EtcdMember> own = memberAt(members, ip);
            if (own.isPresent()) {
                return own.filter(it -> it.state() == State.OFFLINE).map(Request::removal);
            }
            if (members.size() % 2 == 0) {
                return Optional.of(Request.addition(ip, members.getFirst().port()));
            }
            if (members.size() == 1) {
                throw new IOException("an etcd with one member cannot get more; found a new cluster on three hosts");
            }
            return Optional.of(members.stream()
                    .filter(it -> it.state() != State.ONLINE
                            && hostsAt(view, it.host()).isEmpty())
                    .findFirst()
                    .map(Request::removal)
                    .orElseThrow(() -> new IOException(
                            "etcd has all its %d members; first remove the host of one with `lockstep cluster remove`"
                                    .formatted(members.size()))));
        });
    }

    /// Sends requests until a goal is reached. Each is decided on a new list, because a reply may have been lost.
    private void change(Predicate<String> isProbed, Goal goal) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(CHANGE_TIMEOUT);
        IOException rejection = null;
        while (true) {
            // The linearizable read also brings the member that then lists the members up to date.
            ClusterView view = host.store().refresh();
            if (view.fault() != null) {
                throw new IOException(view.fault());
            }
            List<EtcdMember> members = list(isProbed);
            Optional<Request> request = goal.next(view, members);
            if (request.isEmpty()) {
                publish(members);
                return;
            }
            if (rejection != null && deadline.hasPassed()) {
                throw new IOException(
                        "etcd changes its members only while the others are running; start them, or remove the lost host first (%s)"
                                .formatted(rejection.getMessage()),
                        rejection);
            }
            try {
                JsonNode _ = etcd.call(request.get().method(), request.get().arguments());
                rejection = null;
            } catch (IOException e) {
                rejection = e;
                Time.sleep(RETRY_DELAY);
            }
        }
    }

    private void publish(List<EtcdMember> members) throws IOException, InterruptedException {
        String url = members.stream()
                .map(member -> member.address().toString())
                .collect(Collectors.joining(",", "etcd://", ""));
        ClusterView _ = host.store()
                .update(view -> view.catalog().get(KEY).equals(Optional.of(url))
                        ? new CatalogEdit()
                        : new CatalogEdit().put(KEY, url));
    }

    private static Optional<EtcdMember> memberAt(List<EtcdMember> members, String ip) {
        return members.stream().filter(member -> member.host().equals(ip)).findFirst();
    }

    static List<String> hostsAt(ClusterView view, String ip) {
        return view.catalog().presentHosts().stream()
                .filter(each -> ip(each.listen()).equals(ip))
                .map(HostRecord::name)
                .toList();
    }

    /// Returns the IP address in `IP:PORT`.
    public static String ip(String listen) {
        return Address.parse(listen) instanceof Address.Tcp tcp ? tcp.host() : listen;
    }
}
