package dev.lockstep.control.blockjob;

import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Changes;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.job.ImageWork;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.PasswordChange;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Objects;

/// `x-blockdev-amend`: a job that changes the passphrases of an encrypted image that is in use.
///
/// @param objects holds the secrets
@SuppressWarnings("InvalidBlockTag")
public record BlockdevAmend(Names names, NodeCommands nodes, JobCommands jobs, UserObjects objects) {
    /// Arguments of `x-blockdev-amend`.
    record Amending(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The image.") String nodeName,
            AmendedImage options,
            @Argument(otherwise = "false") boolean force) {}

    /// The changes to an image.
    record AmendedImage(String driver, Options all) {}

    public Command<?> command() {
        return Command.action("x-blockdev-amend", Amending.class, this::amend);
    }

    private void amend(Amending asked) throws IOException {
        Node image = names.node(asked.nodeName());
        nodes.requireFree(image);
        OptionReader all = new OptionReader("x-blockdev-amend", asked.options().all());
        String driver = all.text("driver");
        if (!driver.equals(image.driver()) || !List.of("luks", "qcow2").contains(driver)) {
            throw new QmpException(
                    "Cannot amend node '%s' of driver '%s': only 'luks' and 'qcow2' are supported, and 'driver' must match the node"
                            .formatted(image.name(), image.driver()));
        }
        boolean whole = driver.equals("luks");
        OptionReader options = whole ? all : all.group("encrypt");
        String _ = whole ? null : options.textOrNull("format");
        String secret = options.textOrNull("secret");
        if (secret == null && nodes.present(image).find(options.whole("key-secret")) instanceof Text(String known)) {
            secret = known;
        }
        PasswordChange change = PasswordChange.read(options, String.valueOf(secret), objects, asked.force());
        all.finish();
        if (image.device().capabilities().readOnly()) {
            throw new QmpException("Block node is read-only");
        }
        Gate file = Objects.requireNonNull(image.children().get("file"));
        long place = whole ? 0 : PasswordChange.placeInQcow2(file);
        ImageWork.start(jobs, asked.jobId(), "amend", List.of(image), _ -> {
            Gate use = names.graph()
                    .connect(
                            image,
                            EdgeReport.jobUser(asked.jobId()),
                            new Access(false, Sharing.ANYBODY, Changes.NONE).forJob());
            try {
                change.apply(file, place);
            } finally {
                names.graph().disconnect(use);
            }
        });
    }
}
