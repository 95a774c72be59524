package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import java.util.LinkedHashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// A child that an image may name itself, as a qcow2 image names its backing file. The options may
/// name another, or say that there is none; only the driver knows what the image says, and when it
/// opens its device it asks for the child.
public final class ImpliedEdge {
    /// What the child is to its parent.
    enum Role {
        /// The image that is read where the parent has nothing. Its format is guessed if the parent
        /// does not tell it; it is never written to. A relative name is one in the folder of the
        /// parent's file.
        BACKING("backing", "backing file", true),
        /// Where the parent keeps its guest's data: bytes without a format. A relative name is one
        /// in the current folder, as with QEMU.
        DATA("data-file", "data file", false),
        /// The same, but a relative name is one in the folder of the parent's file.
        DATA_BESIDE("data-file", "data file", true),
        /// One of several files that the guest's data lies in: `extents.0` and so on.
        EXTENT("extents", "extent", true);

        private final String key;
        private final String title;
        private final boolean beside;

        Role(String key, String title, boolean beside) {
            this.key = key;
            this.title = title;
            this.beside = beside;
        }

        /// Whether what it leads to has no format.
        boolean isData() {
            return this != BACKING;
        }

        String key() {
            return key;
        }

        /// Who else may write to it.
        Sharing sharing() {
            return isData() ? Sharing.NOBODY : Sharing.ANYBODY;
        }
    }

    /// What the options say.
    sealed interface Choice {}

    /// Nothing, but how the child that the image names is to be opened.
    record Completed(Options with) implements Choice {}

    /// That there is none.
    record Absent() implements Choice {}

    /// This one.
    record Given(Edge edge) implements Choice {}

    private final Role role;
    private final Choice choice;
    private final Registry.Reading reading;
    private final Inherited inherited;
    private @Nullable Opened parent;
    private String parentFile = "";
    private Node.@Nullable Reference reference;
    private boolean asked;
    private final Map<String, Gate> opened = new LinkedHashMap<>();

    /// Asks for nothing yet.
    ///
    /// @param inherited what the child does unless its options say otherwise
    ImpliedEdge(Role role, Choice choice, Registry.Reading reading, Inherited inherited) {
        this.role = role;
        this.choice = choice;
        this.reading = reading;
        this.inherited = inherited;
    }

    /// Whether the options name a child. It is open then, whatever the image says.
    public boolean isGiven() {
        return choice instanceof Given;
    }

    /// Returns whether the options leave it to the image to name the child.
    boolean isNamedByImage() {
        return choice instanceof Completed;
    }

    /// Returns the `file` edge of the child, looking through filters, or null if the child has
    /// another format.
    @Nullable
    Gate fileOf(Gate child, String format) {
        Opened owner = parent;
        Node node = owner == null ? null : owner.graph().target(child);
        while (owner != null && node != null) {
            Gate file = node.children().get("file");
            if (file == null || Formats.isFormat(node.driver())) {
                return node.driver().equals(format) ? file : null;
            }
            node = owner.graph().target(file);
        }
        return null;
    }

    /// The gate to the child, or null if there is none. May be asked while the parent opens, and
    /// but once unless it is one of several.
    ///
    /// @param name what the image calls it, or empty if it names none
    /// @param format the name of its format, or empty if the image does not tell it
    /// @throws BlockException if it cannot be opened, with a sentence that names parent and child
    public @Nullable Gate open(String name, String format) throws BlockException {
        asked = true;
        if (!name.isEmpty()) {
            reference = new Node.Reference(role.beside ? ImageName.relativeTo(parentFile, name) : name, format);
        }
        return switch (choice) {
            case Given(Edge edge) -> edge.gate();
            case Absent _ -> null;
            case Completed(Options with) -> name.isEmpty() ? null : open(name, format, with);
        };
    }

    private Gate open(String name, String format, Options with) throws BlockException {
        Opened owner = parent;
        if (owner == null || (!opened.isEmpty() && role != Role.EXTENT)) {
            throw new IllegalStateException("a child can be opened only once, while its parent is being opened");
        }
        try {
            Plan plan = reading.implied(role, parentFile, fullName(name), format, with, inherited);
            boolean backing = role == Role.BACKING;
            Gate made = owner.connect(plan, new Access(backing || inherited.readOnly(), role.sharing()), backing);
            opened.put(role == Role.EXTENT ? role.key + "." + opened.size() : role.key, made);
            return made;
        } catch (BlockException e) {
            throw owner.told(
                    e,
                    "cannot open the %s '%s' of %s"
                            .formatted(role.title, name, parentFile.isEmpty() ? "the image" : parentFile));
        }
    }

    private String fullName(String name) throws BlockException {
        if (!role.beside || ImageName.isAbsolute(name)) {
            return name;
        }
        if (parentFile.isEmpty()) {
            throw new BlockException(
                    Kind.INVALID,
                    ("the name is relative, but the image is not a file in a directory; specify '%s' in the "
                                    + "options")
                            .formatted(role.key));
        }
        String path = ImageName.beside(parentFile, name);
        return role == Role.EXTENT ? ImageName.asSaved(path) : path;
    }

    /// Where children are opened from now on.
    ///
    /// @param file the parent's file, or empty if it has none
    void attach(Opened owner, String file) {
        parent = owner;
        parentFile = file;
    }

    /// Rejects options for a child that the opened image does not use.
    void checkUsed(String driver) throws BlockException {
        boolean unused = switch (choice) {
            case Given _ -> !asked;
            // `read-only` describes how a child would be opened if there were one.
            case Completed(Options with) ->
                opened.isEmpty() && !with.without("read-only").without(role.key).isEmpty();
            case Absent _ -> false;
        };
        if (unused) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot use the option '%s': the %s image %shas no %s. Omit the option"
                            .formatted(role.key, driver, parentFile.isEmpty() ? "" : parentFile + " ", role.title));
        }
    }

    /// Stores in the opened node how its image names the child.
    void noteReference(Node node) {
        if (reference != null) {
            node.setReference(role.key, reference);
        }
    }

    /// The gates to children that the image named, by what they are to their parent.
    Map<String, Gate> opened() {
        return opened;
    }
}
