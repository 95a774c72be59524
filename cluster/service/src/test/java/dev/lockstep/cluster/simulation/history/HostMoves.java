package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.procedure.ShutdownProcedure;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/// The commands on hosts and on the whole cluster.
record HostMoves(Operator operator, Faults faults) {
    List<Move> all() {
        return List.of(
                new Move("drain", 2, this::drain),
                new Move("resume", 2, () -> resume(operator.anyHost().name())),
                new Move("remove a host", 1, () -> remove(operator.anyHost().name(), false)),
                new Move("add a host", 2, this::add),
                new Move("set an address", 2, this::setAddress),
                new Move("rotate the key", 2, this::rotateKey),
                new Move("shut down", 1, this::shutDown),
                new Move("status", 2, faults::checkStatus),
                new Move("wait", 2, () -> Time.sleep(Duration.ofSeconds(operator.oneIn(4) ? 200 : 30))));
    }

    private void drain() throws IOException, InterruptedException {
        String host = operator.anyHost().name();
        boolean replicas = operator.oneIn(2);
        boolean waits = operator.oneIn(2);
        boolean restarts = waits && operator.oneIn(2);
        operator.run(
                "drain %s, replicas %s, restarts %s".formatted(host, replicas, restarts),
                client -> new DrainProcedure(client, host, restarts, _ -> {}).drain(replicas, false, waits));
        expectMode(host, replicas ? HostRecord.Mode.EVACUATED : HostRecord.Mode.DRAINED);
    }

    void resume(String host) throws IOException, InterruptedException {
        var _ = operator.call(ClusterCalls.RESUME, new ClusterCalls.Named(host));
        expectMode(host, HostRecord.Mode.ACTIVE);
    }

    private void expectMode(String host, HostRecord.Mode mode) throws IOException, InterruptedException {
        operator.expect(
                "%s is %s".formatted(host, mode),
                catalog -> Stream.ofNullable(catalog.hosts().get(host)).anyMatch(it -> it.mode() == mode));
    }

    void remove(String host, boolean force) throws IOException, InterruptedException {
        operator.run(
                "remove %s, force %s".formatted(host, force),
                client -> new DrainProcedure(client, host, _ -> {}).remove(force));
        expectMode(host, HostRecord.Mode.REMOVED);
    }

    /// Adds a new host, or a removed one with an empty pool.
    void add() throws IOException, InterruptedException {
        Site site = operator.site();
        ClusterView view = operator.ledger().refresh();
        String name = operator.any(Site.NAMES.stream()
                .filter(it -> view.catalog().hosts().containsKey(it)
                        ? view.isRemoved(it)
                        : site.hosts().stream().noneMatch(host -> host.name().equals(it)))
                .toList());
        String inviter = operator.runningHost().name();
        if (view.catalog().hosts().containsKey(name)) {
            SimulatedHost host = site.host(name);
            faults.replace(name);
            host.powerOff();
            host.replaceDisk();
            join(inviter, name);
        } else {
            takeKey(inviter, name);
            site.add(name).awaitStart();
        }
    }

    /// Runs `cluster invite` on one host, and the command that it prints on another.
    void join(String inviter, String name) throws IOException, InterruptedException {
        SimulatedHost host = operator.site().host(name);
        takeKey(inviter, name);
        host.kill();
        host.start();
        host.awaitStart();
    }

    private void takeKey(String inviter, String name) throws IOException, InterruptedException {
        try (Connection connection = operator.site().host(inviter).accept(inviter)) {
            operator.site().keys().join(name, inviter, connection);
        }
    }

    private void setAddress() throws IOException, InterruptedException {
        SimulatedHost host = operator.runningHost();
        setAddress(host, host.name() + operator.any(List.of("", ".2", ".3")) + ":10900", operator.oneIn(3));
    }

    void setAddress(SimulatedHost host, String listen, boolean force) throws IOException, InterruptedException {
        operator.run(
                host,
                "set-address %s, force %s".formatted(listen, force),
                _ -> host.addresses().change(listen, force));
        operator.expect(
                "%s is at %s".formatted(host.name(), listen),
                catalog -> catalog.presentHosts(host.name()::equals).stream()
                        .anyMatch(it -> it.listen().equals(listen)));
    }

    void addEtcd(SimulatedHost host) throws IOException, InterruptedException {
        operator.run(host, "add-etcd", client -> client.call(ClusterCalls.ADD_ETCD, Call.NOTHING));
        operator.site().keys().startMember(host.name());
    }

    void rotateKey() throws IOException, InterruptedException {
        SimulatedHost host = operator.runningHost();
        operator.run(host, "rotate-key", client -> RotationProcedure.rotate(client, host::client, _ -> {}));
    }

    private void shutDown() throws IOException, InterruptedException {
        operator.run(
                "shutdown",
                client -> new ShutdownProcedure(client, operator.oneIn(2), _ -> {}).run(Duration.ofSeconds(20)));
        Time.sleep(Duration.ofSeconds(5));
        faults.repairAll();
    }
}
