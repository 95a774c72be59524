package dev.lockstep.cli.demo;

import dev.lockstep.colo.vm.Supervisor;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep demo vm`.
@Command(
        name = "vm",
        description = {
            "Run a small virtual machine through the death of its host, and check its disk.",
            "",
            "Starts `lockstep vm` twice on this host, in a temporary directory. The guest counts and writes. Its host is"
                    + " killed, and it continues on the other. The first host returns, and the guest moves back. The exit"
                    + " status is 0 only if the guest's disk always matched its memory.",
            "",
            VmDemoCommand.NEEDS
        },
        footer = {"", "Example:", "  lockstep demo vm --qemu /opt/qemu/bin/qemu-system-x86_64"})
final class VmDemoCommand implements Callable<Integer> {
    static final String NEEDS = "The demo needs qemu-system-x86_64 of QEMU 11.1 or later, and neither KVM nor root."
            + " On Debian 13, enable trixie-backports and run `apt-get install -t trixie-backports qemu-system-x86`."
            + " In a source checkout on Debian, `it/rigs/colo-vm` unpacks it without root and prints a directory; pass"
            + " --qemu DIRECTORY/bin/qemu-system-x86_64.";

    @Option(names = "--qemu", paramLabel = "PROGRAM", description = "QEMU's executable. Default: qemu-system-x86_64.")
    private String qemu = "qemu-system-x86_64";

    @Override
    public Integer call() throws IOException, InterruptedException {
        try {
            Supervisor.requireQemu(qemu);
        } catch (IOException e) {
            throw new IOException(e.getMessage() + ". " + NEEDS, e);
        }
        try (DemoStage stage = new DemoStage()) {
            new VmDemo(stage, qemu).run();
        }
        return 0;
    }
}
