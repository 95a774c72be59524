package dev.lockstep.it;

import dev.lockstep.block.Processes;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/// A network namespace, for servers that use fixed ports or must be isolated. Files and Unix sockets are shared
/// with the host. Closing it kills its processes.
public final class Namespace implements AutoCloseable {
    private static final AtomicInteger COUNT = new AtomicInteger();

    private final String name =
            "lockstep-%d-%d".formatted(ProcessHandle.current().pid(), COUNT.incrementAndGet());

    public Namespace() {
        Peer.run("ip", "netns", "add", name).expectSuccess();
    }

    /// Starts servers in the namespace with a script of `it/rigs`.
    ///
    /// @param directory an empty directory for their data
    public void rig(String name, Path directory) {
        String script = Lockstep.ROOT.resolve("it/rigs").resolve(name).toString();
        run(script, directory.toString()).expectSuccess();
    }

    /// Connects two namespaces with a veth pair, with the address `10.77.NUMBER.1` here and `.2` there.
    public void connect(Namespace other, int number) {
        run("ip link add cable%1$d type veth peer name cable%1$d netns %2$s"
                        .formatted(number, other.name)
                        .split(" "))
                .expectSuccess();
        String up = "ip address add 10.77.%1$d.%2$d/24 dev cable%1$d && ip link set cable%1$d up && ip link set lo up";
        run("sh", "-c", up.formatted(number, 1)).expectSuccess();
        other.run("sh", "-c", up.formatted(number, 2)).expectSuccess();
    }

    /// Makes this namespace a switch, with the address `10.78.0.1`.
    public void becomeSwitch() {
        run(
                        "sh",
                        "-ec",
                        "ip link add switch type bridge; ip address add 10.78.0.1/24 dev switch; ip link set switch up; ip link set lo up")
                .expectSuccess();
    }

    /// Connects a namespace to this switch, and returns its address, `10.78.0.NUMBER`.
    public String plug(Namespace host, int number) {
        run(
                        "sh",
                        "-ec",
                        "ip link add cable%1$d type veth peer name cable%1$d netns %2$s; ip link set cable%1$d master switch up"
                                .formatted(number, host.name))
                .expectSuccess();
        host.run(
                        "sh",
                        "-ec",
                        "ip address add 10.78.0.%1$d/24 dev cable%1$d; ip link set cable%1$d up; ip link set lo up"
                                .formatted(number))
                .expectSuccess();
        return "10.78.0." + number;
    }

    /// Silently drops every packet from and to an address until [#restoreLinks].
    public void cutFrom(String address) {
        run("sh", "-ec", "iptables -A INPUT -s %1$s -j DROP; iptables -A OUTPUT -d %1$s -j DROP".formatted(address))
                .expectSuccess();
    }

    /// Silently drops every packet of a veth pair until [#restoreLinks].
    public void cut(int number) {
        run(
                        "sh",
                        "-c",
                        "iptables -A INPUT -i cable%1$d -j DROP && iptables -A OUTPUT -o cable%1$d -j DROP"
                                .formatted(number))
                .expectSuccess();
    }

    /// Undoes every [#cut] of this namespace.
    public void restoreLinks() {
        run("iptables", "-F").expectSuccess();
    }

    /// Returns the command line that runs a command in the namespace.
    public String[] command(String... command) {
        List<String> whole = new ArrayList<>(List.of("ip", "netns", "exec", name));
        whole.addAll(List.of(command));
        return whole.toArray(String[]::new);
    }

    /// Returns a program in the namespace. Unlike [#command] it does not copy the mounts, which would keep other
    /// tests' file systems busy.
    public ProcessBuilder enter(String... command) {
        return new ProcessBuilder(Stream.concat(Stream.of("nsenter", "--net=/run/netns/" + name), Stream.of(command))
                .toList());
    }

    /// Returns a shell in the namespace; see [#enter].
    public ProcessBuilder shell() {
        return enter("bash");
    }

    /// Runs a program in the namespace to completion.
    public Peer.Result run(String... command) {
        return Peer.run(command(command));
    }

    /// Returns the command line that runs `lockstep` in the namespace.
    public String[] lockstep(String... arguments) {
        List<String> whole = new ArrayList<>(List.of(
                "env", "LOCKSTEP_NO_BUILD=1", Lockstep.ROOT.resolve("lockstep").toString()));
        whole.addAll(List.of(arguments));
        return command(whole.toArray(String[]::new));
    }

    /// Kills the processes in the namespace whose command line contains a text.
    public void kill(String text) {
        List<ProcessHandle> killed =
                processes().filter(each -> commandLine(each).contains(text)).toList();
        if (killed.isEmpty()) {
            throw new IllegalStateException("nothing runs whose command line has " + text);
        }
        Processes.kill(killed);
    }

    private static String commandLine(ProcessHandle process) {
        return Peer.run("ps", "-ww", "-o", "args=", "-p", "" + process.pid()).output();
    }

    private Stream<ProcessHandle> processes() {
        return Peer.run("ip", "netns", "pids", name)
                .expectSuccess()
                .output()
                .lines()
                .flatMap(pid -> ProcessHandle.of(Long.parseLong(pid)).stream());
    }

    @Override
    public void close() {
        Processes.kill(processes().toList());
        Peer.run("ip", "netns", "del", name).expectSuccess();
    }
}
