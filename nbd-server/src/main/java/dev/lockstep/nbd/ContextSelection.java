package dev.lockstep.nbd;

import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The metadata contexts that a client selected for one export name. The selection applies only if the client
/// finally opens that name, and the name still resolves to the same export.
///
/// @param name the requested export name, or null if nothing was selected
/// @param export the export that owns the contexts
/// @param selected may be empty
public record ContextSelection(
        @Nullable String name, @Nullable Export export, List<Selected> selected) {
    /// Nothing is selected.
    static final ContextSelection NONE = new ContextSelection(null, null, List.of());

    /// One selected context.
    ///
    /// @param id the context ID on this connection
    /// @param context the context
    public record Selected(int id, MetaContext context) {}

    /// Selects the contexts that the queries name exactly. Wildcards select nothing, and contexts with 64-bit flags
    /// are skipped without extended headers.
    static ContextSelection of(String name, Export export, HeaderStyle style, List<String> queries) {
        List<Selected> selected = new ArrayList<>();
        for (MetaContext context : export.contexts()) {
            if (fits(context, style) && queries.contains(context.name())) {
                selected.add(new Selected(selected.size() + 1, context));
            }
        }
        return new ContextSelection(name, export, List.copyOf(selected));
    }

    /// Answers LIST_META_CONTEXT.
    static List<OptionReply> listing(Export export, HeaderStyle style, List<String> queries) {
        List<OptionReply> replies = new ArrayList<>();
        boolean allFit = true;
        for (MetaContext context : export.contexts()) {
            if (queries.isEmpty() || queries.stream().anyMatch(query -> matches(context, query))) {
                replies.add(new OptionReply.MetaContext(0, context.name()));
                allFit &= fits(context, style);
            }
        }
        replies.add(
                allFit
                        ? new OptionReply.Ack()
                        : new OptionReply.Refusal(
                                NbdProtocol.REP_ERR_EXT_HEADER_REQD, "one of these contexts needs extended headers"));
        return replies;
    }

    /// Answers SET_META_CONTEXT.
    List<OptionReply> replies() {
        List<OptionReply> replies = new ArrayList<>();
        for (Selected one : selected) {
            replies.add(new OptionReply.MetaContext(one.id, one.context.name()));
        }
        replies.add(new OptionReply.Ack());
        return replies;
    }

    /// Returns the contexts that apply when the client opens `used` under the name `usedName`.
    List<Selected> forUse(String usedName, Export used) {
        return usedName.equals(name) && used.equals(export) ? selected : List.of();
    }

    private static boolean fits(MetaContext context, HeaderStyle style) {
        return style == HeaderStyle.EXTENDED || !context.isWide();
    }

    private static boolean matches(MetaContext context, String query) {
        return query.endsWith(":")
                ? context.name().startsWith(query)
                : context.name().equals(query);
    }
}
