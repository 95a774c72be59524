package dev.lockstep.cli.info;

import dev.lockstep.block.BlockException;
import dev.lockstep.cli.common.AttachedValue;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteExport;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import dev.lockstep.nbd.client.StatusExtent;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep info`.
@Command(
        name = "info",
        description = {
            "Describe an NBD server and its exports. Accepts nbdinfo's options and prints its output format.",
            "",
            "--can, --is and --has print nothing. They exit with status 0 for yes, 2 for no, and 1 on an "
                    + "error. --cannot, --isnt and --hasnt swap 0 and 2."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep info nbd://server/disk",
            "  lockstep info --list --json nbd+unix:///?socket=/tmp/d.sock",
            "  lockstep info --map --totals nbd://server/disk",
            "  lockstep info --is read-only nbd://server/disk && echo 'no writing'",
            "  lockstep info --map [ nbdkit file disk.raw ]"
        })
public final class InfoCommand implements Callable<Integer> {
    private static final int YES = 0;
    private static final int NO = 2;

    @Option(names = "--json", description = "Print JSON.")
    private boolean json;

    @Option(
            names = {"-L", "--list"},
            description = "Show every export that the server lists, ignoring the export name in the URI.")
    private boolean list;

    @Option(names = "--size", description = "Show only the size in bytes.")
    private boolean size;

    @Option(names = "--uri", description = "Show only the export's URI.")
    private boolean uriOnly;

    @Option(
            names = "--map",
            arity = "0..1",
            paramLabel = "CONTEXT",
            fallbackValue = NbdProtocol.META_BASE_ALLOCATION,
            preprocessor = AttachedValue.class,
            description = "Show the extents of a metadata context. Default: base:allocation.")
    private @Nullable String map;

    @Option(
            names = {"--totals", "--total"},
            description = "With --map: show only the total size of each extent type.")
    private boolean totals;

    private @Nullable String question;

    /// The answer for which the exit status is 0.
    private boolean expected;

    @Option(
            names = "--content",
            negatable = true,
            description = "Identify the content from the first bytes of the export. Default: on, except with --list.")
    private @Nullable Boolean content;

    @Parameters(
            paramLabel = "URI",
            description =
                    "The export's NBD URI, or [ COMMAND ARGUMENT... ] to run a server for the duration of the command.")
    @SuppressWarnings("NullAway.Init")
    private ServerPlace place;

    /// Accepts the colour options; the output is always plain.
    @Option(
            names = {"--color", "--colour", "--no-color", "--no-colour"},
            description = "Ignored; accepted for compatibility with nbdinfo.")
    void color(boolean accepted) {}

    /// Accepts aliases of the colour options.
    @Option(
            names = {"--colors", "--colours", "--no-colors", "--no-colours"},
            hidden = true,
            description = "Accepted.")
    void colors(boolean accepted) {}

    /// Implements the options that test whether the server has a feature.
    @Option(
            names = {"--can", "--is", "--has", "--have"},
            paramLabel = "WHAT",
            description = "Test for a feature: cache, connect, df, fast-zero, flush, fua, multi-conn, read, trim, "
                    + "write, zero, structured-reply, extended-headers, block-status-payload, read-only, rotational"
                    + " or tls.")
    void ask(String what) {
        setTest(what, true);
    }

    /// Implements the options that test whether the server does not have a feature.
    @Option(
            names = {"--cannot", "--isnt", "--hasnt", "--havent"},
            paramLabel = "WHAT",
            description = "Test for the absence of a feature.")
    void testAbsent(String what) {
        setTest(what, false);
    }

    /// Accepts aliases of `--cannot`.
    @Option(
            names = {"--can-not", "--cant", "--is-not", "--isnot", "--has-not", "--hasnot", "--have-not", "--havenot"},
            hidden = true,
            description = "Test for the absence of a feature.")
    void testAbsentByAlias(String what) {
        setTest(what, false);
    }

    private void setTest(String what, boolean yes) {
        question = what;
        expected = yes;
    }

    @Override
    public Integer call() throws IOException {
        int modes = (list ? 1 : 0)
                + (size ? 1 : 0)
                + (uriOnly ? 1 : 0)
                + (map != null ? 1 : 0)
                + (question == null ? 0 : 1);
        if (modes > 1) {
            throw new UsageError("give only one of --list, --size, --uri, --map, --can and --is");
        }
        if (totals && map == null) {
            throw new UsageError("--totals requires --map");
        }
        return place.use(this::call);
    }

    private int call(NbdUri uri) throws IOException {
        if (question != null) {
            return answer(uri, question);
        }
        if (map != null) {
            map(uri, map);
        } else {
            System.out.print(report(uri));
        }
        return YES;
    }

    private String report(NbdUri uri) throws IOException {
        InfoPrinter printer = new InfoPrinter(json, place instanceof ServerPlace.At);
        try (RemoteServer server = RemoteServer.connect(RemoteOptions.of(uri))) {
            if (size || uriOnly) {
                long bytes = describe(server, uri.export()).size();
                return size ? bytes + "\n" : printer.uri(uri);
            }
            return printer.exports(server, list ? listed(server, uri) : List.of(described(server, uri)));
        }
    }

    private ExportFacts described(RemoteServer server, NbdUri uri) throws IOException {
        ExportFacts facts = facts(uri, describe(server, uri.export()));
        return Boolean.FALSE.equals(content) ? facts : withContent(facts, server);
    }

    /// Describes an export. If its size is reported as 0 it is opened, because `nbd-server` reports the real size
    /// only then.
    private static RemoteExport describe(RemoteServer server, String export) throws IOException {
        RemoteExport described = server.describe(export);
        return described.size() == 0 ? described.withSize(server.measure(export)) : described;
    }

    private List<ExportFacts> listed(RemoteServer server, NbdUri uri) throws IOException {
        List<ExportFacts> exports = new ArrayList<>();
        for (OptionReply.Server listed : server.exports()) {
            ExportFacts facts = listed(server, uri, listed);
            exports.add(Boolean.TRUE.equals(content) ? withContent(facts) : facts);
        }
        return exports;
    }

    /// Describes a listed export. One that the server refuses to describe is still listed.
    private static ExportFacts listed(RemoteServer server, NbdUri uri, OptionReply.Server listed) {
        NbdUri place = new NbdUri(uri.address(), listed.name(), uri.tls());
        try {
            return facts(place, server.describe(listed.name()));
        } catch (BlockException _) {
            return new ExportFacts(place, listed.name(), listed.description(), null, null);
        }
    }

    private static ExportFacts facts(NbdUri place, RemoteExport export) {
        return new ExportFacts(place, export.name(), export.description(), export, null);
    }

    /// Inspects the first bytes, on a separate connection.
    private static ExportFacts withContent(ExportFacts facts) {
        try (RemoteServer server = RemoteServer.connect(RemoteOptions.of(facts.uri()))) {
            return withContent(facts, server);
        } catch (BlockException _) {
            return facts;
        }
    }

    /// Identifies the content on the existing connection, because the server may accept only one. No query is
    /// possible afterwards. If the read fails, the other information is still returned.
    private static ExportFacts withContent(ExportFacts facts, RemoteServer server) {
        RemoteExport export = facts.export();
        if (export == null) {
            return facts;
        }
        try {
            ByteBuffer head = ByteBuffer.allocate((int) Math.min(Content.PROBE_BYTES, export.size()));
            if (head.hasRemaining()) {
                server.read(facts.uri().export(), 0, head);
            }
            return facts.withContent(Content.of(head.array()));
        } catch (BlockException _) {
            return facts;
        }
    }

    private int answer(NbdUri uri, String asked) throws IOException {
        try (RemoteServer server = RemoteServer.connect(RemoteOptions.of(uri))) {
            RemoteExport export = server.describe(uri.export());
            Boolean answer = ExportFacts.answer(asked, export, server.isEncrypted());
            if (answer == null) {
                throw new UsageError(
                        "unknown feature '%s' for --can or --is; --help lists the features".formatted(asked));
            }
            return answer == expected ? YES : NO;
        }
    }

    /// Prints extents as they arrive, because a map may not fit into memory.
    private void map(NbdUri uri, String context) throws IOException {
        MapPrinter printer = new MapPrinter(System.out, context, json, totals);
        try (RemoteDevice device = RemoteDevice.open(
                context.equals(NbdProtocol.META_BASE_ALLOCATION)
                        ? RemoteOptions.of(uri)
                        : RemoteOptions.of(uri).withContexts(List.of(context)))) {
            if (device.export().contexts().stream().noneMatch(c -> c.name().equals(context))) {
                throw new IOException(
                        "%s: the server has no metadata context '%s' for this export".formatted(uri, context));
            }
            printer.begin();
            for (long at = 0; at < device.size(); ) {
                for (StatusExtent extent : device.status(context, at, device.size() - at)) {
                    printer.add(extent);
                    at = extent.end();
                }
                printer.flush();
            }
            printer.end();
        }
    }
}
