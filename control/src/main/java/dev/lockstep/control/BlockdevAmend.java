package dev.lockstep.control;

import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Changes;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.PasswordChange;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Objects;

/// `x-blockdev-amend`: a job that changes the passwords of an encrypted image while it is in use.
///
/// @param objects has the passwords
record BlockdevAmend(Names names, NodeCommands nodes, JobCommands jobs, UserObjects objects) {
    /// Arguments of `x-blockdev-amend`.
    record Amending(
            @Argument("What to call the job. It stays until job-dismiss.")
            String jobId,

            @Argument("The image.") String nodeName,
            @Argument("What changes.") AmendedImage options,

            @Argument(
                    value = "Whether the last password may be removed, which loses all that"
                            + " is encrypted, and one may take the place of another.",
                    otherwise = "false")
            boolean force) {}

    /// What changes of an image.
    record AmendedImage(
            @Argument("Its format, `luks` or `qcow2`. Beside it stands what `lockstep img amend`"
                    + " takes for an encrypted image: `state`, `new-secret`,"
                    + " `old-secret`, `keyslot`, `iter-time`; for qcow2 within"
                    + " `encrypt`. `secret` opens the image if that it was opened with does not any more.")
            String driver,

            Options all) {}

    Command<?> command() {
        return Command.action(
                "x-blockdev-amend",
                "Adds a password to an encrypted image that is in use, or removes one, as a job.",
                Amending.class,
                this::amend);
    }

    private void amend(Amending asked) throws IOException {
        Node image = names.node(asked.nodeName());
        nodes.requireFree(image);
        OptionReader all = new OptionReader("x-blockdev-amend", asked.options().all());
        String driver = all.text("driver");
        if (!driver.equals(image.driver()) || !List.of("luks", "qcow2").contains(driver)) {
            throw new QmpException(
                    "Node '%s' is a '%s' node, and only passwords of 'luks' and 'qcow2' nodes can be amended: 'driver' says which"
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
        ImageWork.start(jobs, asked.jobId(), "amend", List.of(image), () -> {
            Gate use = names.graph()
                    .connect(
                            image,
                            "job '%s'".formatted(asked.jobId()),
                            new Access(false, Sharing.ANYBODY, Changes.NONE));
            try {
                change.apply(file, place);
            } finally {
                names.graph().disconnect(use);
            }
        });
    }
}
