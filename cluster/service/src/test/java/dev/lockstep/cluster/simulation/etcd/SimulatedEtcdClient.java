package dev.lockstep.cluster.simulation.etcd;

import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.arbiter.EtcdMirror;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.StringJoiner;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A client of a [SimulatedEtcd] on one machine. Like `Etcd`, it tries the members in turn, beginning with the one
/// that responded last.
final class SimulatedEtcdClient implements EtcdClient {
    private static final Duration TIMEOUT = Duration.ofSeconds(3);

    /// What a client shares with those that [#withTimeout] returns.
    private static final class Session {
        final List<Address> configured;
        List<Address> updated = List.of();
        Address preferred;
        boolean closed;

        Session(List<Address> configured) {
            this.configured = configured;
            preferred = configured.getFirst();
        }
    }

    /// The work of the member on a machine. It does not block.
    interface Request<T> {
        T execute(String member) throws IOException;
    }

    private final SimulatedEtcd etcd;
    private final String machine;
    private final Session session;
    private final Duration timeout;

    SimulatedEtcdClient(SimulatedEtcd etcd, String machine, List<Address> members) {
        this(etcd, machine, new Session(members), TIMEOUT);
    }

    private SimulatedEtcdClient(SimulatedEtcd etcd, String machine, Session session, Duration timeout) {
        this.etcd = etcd;
        this.machine = machine;
        this.session = session;
        this.timeout = timeout;
    }

    @Override
    public Mirror follow(String prefix, EtcdMirror.Listener listener) {
        return new SimulatedMirror(etcd, this, prefix, listener);
    }

    @Override
    public EtcdClient withTimeout(Duration limit) {
        return new SimulatedEtcdClient(etcd, machine, session, limit);
    }

    @Override
    public JsonNode call(String method, ObjectNode request) throws IOException, InterruptedException {
        etcd.interceptor.before(machine, method, request);
        JsonNode response = onAnyMember(SimulatedEtcd.isLocal(method), it -> etcd.execute(it, method, request));
        etcd.interceptor.after(machine, method, request);
        return response;
    }

    @Override
    public JsonNode call(Address member, String method, ObjectNode request) throws IOException, InterruptedException {
        etcd.interceptor.before(machine, method, request);
        JsonNode response = exchange(member, SimulatedEtcd.isLocal(method), it -> etcd.execute(it, method, request));
        etcd.interceptor.after(machine, method, request);
        return response;
    }

    /// @param isLocal whether a member responds without a majority
    <T> T onAnyMember(boolean isLocal, Request<T> request) throws IOException, InterruptedException {
        Set<Address> candidates = new LinkedHashSet<>(List.of(session.preferred));
        candidates.addAll(session.updated);
        candidates.addAll(session.configured);
        StringJoiner reasons = new StringJoiner("; ");
        for (Address member : candidates) {
            try {
                T result = exchange(member, isLocal, request);
                session.preferred = member;
                return result;
            } catch (IOException e) {
                reasons.add("etcd at " + member + ": " + e.getMessage());
            }
        }
        throw new IOException(reasons.toString());
    }

    /// A link that is cut after the request has arrived loses only the reply.
    private <T> T exchange(Address address, boolean isLocal, Request<T> request)
            throws IOException, InterruptedException {
        if (session.closed) {
            throw new IOException("the client is closed");
        }
        String ip = ((Address.Tcp) address).host();
        String member = Topology.machineAt(ip);
        Deadline deadline = Deadline.after(timeout);
        Time.sleep(etcd.topology.latency());
        if (reaches(member)
                && !(etcd.listens(member) && etcd.boundAddress(member).equals(ip))) {
            throw new IOException("cannot connect");
        }
        if (reaches(member) && !etcd.trusts(machine, member)) {
            throw new IOException("the certificate is not signed by a trusted authority");
        }
        if (reaches(member) && (isLocal || etcd.serves(member))) {
            T result = request.execute(member);
            Time.sleep(etcd.topology.latency());
            if (reaches(member)) {
                return result;
            }
        }
        Time.sleep(deadline.left());
        throw new IOException("no response within " + timeout.toSeconds() + " s");
    }

    boolean reaches(String member) {
        return etcd.topology.connects(machine, member);
    }

    @Override
    public void updateMembers(List<Address> members) {
        session.updated = List.copyOf(members);
    }

    @Override
    public List<Address> members() {
        return session.updated.isEmpty() ? session.configured : session.updated;
    }

    @Override
    public String metrics(Address member) throws IOException, InterruptedException {
        return exchange(member, true, etcd::metrics);
    }

    @Override
    public JsonNode status(Address member) throws IOException, InterruptedException {
        return call(member, "maintenance/status", Json.object());
    }

    @Override
    public void close() {
        session.closed = true;
    }
}
