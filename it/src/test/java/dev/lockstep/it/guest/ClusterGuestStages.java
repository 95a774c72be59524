package dev.lockstep.it.guest;

import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Stages;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Three [Hosts] under systemd and libvirt, on which the first stage forms a cluster and imports a [UefiGuest].
///
/// The tests of a subclass are further [Stages], each of which ends with a healthy cluster and a running guest `vm1`.
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
@SuppressWarnings("this-escape") // The diagnostics run only after a stage has failed.
public abstract class ClusterGuestStages {
    public static final Guide GUIDE = Guide.read("cluster")
            .and("cluster-operations")
            .and("cluster-recovery")
            .and("guests");
    private static final String[] NAMES = {"alpha", "bravo", "charlie"};

    @SuppressWarnings("NullAway.Init")
    Hosts hosts;

    final UefiGuest uefi = new UefiGuest("vm1");

    @RegisterExtension
    final Stages stages = new Stages(() -> all().forEach(host -> System.out.println(
            host.attempt("journalctl -n 80 -u 'lockstep*' -u 'libvirt*'; timeout 20 lockstep cluster status")
                    .output())));

    @BeforeAll
    void boot(@TempDir Path temporary) {
        hosts = Hosts.withPackage(temporary, NAMES);
    }

    @AfterAll
    void removeHosts() {
        hosts.close();
    }

    @Test
    @Order(1)
    void the_guide_leads_to_a_highly_available_guest() throws Exception {
        String install =
                Guide.read("install").get("apt-get install").lines().findFirst().orElseThrow();
        concurrently(all(), host -> host.run(install + "\n" + GUIDE.get("apt-get install")));
        new GuestStateScenarios(all(), UefiGuest.install(hosts.get("alpha"), uefi.name())).followGuide();
    }

    GuestStateScenarios state() {
        return new GuestStateScenarios(all(), uefi);
    }

    GuestOperations operations() {
        return new GuestOperations(all(), uefi);
    }

    public static String joinCommand(String output) {
        return output.lines()
                .filter(line -> line.strip().startsWith("lockstep cluster join "))
                .findFirst()
                .orElseThrow();
    }

    public static void concurrently(List<Host> some, Consumer<Host> action)
            throws InterruptedException, ExecutionException {
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (Future<?> done : some.stream()
                    .map(host -> threads.submit(() -> action.accept(host)))
                    .toList()) {
                done.get();
            }
        }
    }

    List<Host> all() {
        return Stream.of(NAMES).map(hosts::get).toList();
    }
}
