package dev.lockstep.image;

import com.fasterxml.jackson.core.JsonProcessingException;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.filter.throttle.ThrottleOpener;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.ReloadedFiles;
import dev.lockstep.nbd.tls.TlsAuthorization;
import dev.lockstep.nbd.tls.TlsAuthorization.Rule;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import org.jspecify.annotations.Nullable;

/// What `--object TYPE,id=ID,...` defines, as QEMU's tools have it: `tls-creds-x509`,
/// `tls-creds-psk`, `authz-simple`, `authz-list`, `authz-list-file`, `throttle-group`, `secret` and
/// `repagent`.
public final class UserObjects {
    /// No objects.
    public static final UserObjects NONE = new UserObjects();

    private static final String TYPE = "qom-type";

    private final Map<String, TlsCredentials> credentials = new ConcurrentHashMap<>();
    private final Map<String, TlsAuthorization> authorizations = new ConcurrentHashMap<>();
    private final Map<String, ThrottleGroup> throttleGroups = new ConcurrentHashMap<>();
    private final Map<String, Secret> secrets = new ConcurrentHashMap<>();
    private final Map<String, DiskAgent> agents = new ConcurrentHashMap<>();
    private final DiskAgent.Maker maker;
    private final Map<String, Options> definitions = new ConcurrentSkipListMap<>();

    /// What a rule, or a list none of whose rules matches, says.
    private enum Policy {
        ALLOW,
        DENY
    }

    /// How a rule's pattern is read.
    private enum Format {
        EXACT,
        GLOB
    }

    /// The priorities of GnuTLS that mean no more than what is spoken here anyway.
    private static final Set<String> USUAL_PRIORITIES = Set.of("NORMAL", "SECURE128", "@SYSTEM");

    /// No objects yet, of which none will protect disks.
    public UserObjects() {
        this(DiskAgent.Maker.NONE);
    }

    /// No objects yet.
    ///
    /// @param maker makes those that protect disks
    public UserObjects(DiskAgent.Maker maker) {
        this.maker = maker;
    }

    /// Reads the definitions of a command line.
    ///
    /// @throws IllegalArgumentException if one is wrong
    public static UserObjects parse(List<String> definitions) {
        UserObjects objects = new UserObjects();
        for (String definition : definitions) {
            try {
                objects.add(
                        definition.startsWith("{") ? JsonOptions.parse(definition) : KeyValues.parse(definition, TYPE));
            } catch (IllegalArgumentException | BlockException e) {
                throw new IllegalArgumentException("--object: " + e.getMessage());
            }
        }
        return objects;
    }

    /// The TLS credentials of this name, or null.
    public @Nullable TlsCredentials findCredentials(String id) {
        return credentials.get(id);
    }

    /// The throttle group of this name, or null.
    public @Nullable ThrottleGroup findThrottleGroup(String id) {
        return throttleGroups.get(id);
    }

    /// The agent of this name, or null.
    public @Nullable DiskAgent findAgent(String id) {
        return agents.get(id);
    }

    /// Gives a throttle group other limits; makes it if there is none.
    public void limit(String id, Limits limits) {
        ThrottleGroup group = throttleGroups.computeIfAbsent(id, _ -> new ThrottleGroup(Limits.NONE));
        group.limit(limits);
    }

    /// The TLS credentials of this name.
    ///
    /// @throws IllegalArgumentException if there are none
    public TlsCredentials credentials(String id) {
        TlsCredentials found = findCredentials(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there are no TLS credentials '%s': add --object tls-creds-x509,id=%s,dir=...".formatted(id, id));
        }
        return found;
    }

    /// The authorization of this name.
    ///
    /// @throws IllegalArgumentException if there is none
    public TlsAuthorization authorization(String id) {
        TlsAuthorization found = authorizations.get(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there is no authorization '%s': add --object authz-simple,id=%s,identity=...".formatted(id, id));
        }
        return found;
    }

    /// The password of this name, or null.
    public byte @Nullable [] findSecret(String id) {
        Secret found = secrets.get(id);
        return found == null ? null : found.bytes();
    }

    /// The secret of this name.
    ///
    /// @throws IllegalArgumentException if there is none
    Secret secret(String id) {
        Secret found = secrets.get(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there is no secret '%s': define it first with --object secret,id=%s,file=...".formatted(id, id));
        }
        return found;
    }

    /// Whether there is an object of this name.
    public boolean has(String id) {
        return definitions.containsKey(id);
    }

    /// All objects, by their names.
    public Map<String, ObjectType> types() {
        Map<String, ObjectType> types = new TreeMap<>();
        definitions.forEach((id, definition) -> types.put(id, ObjectType.of(type(definition))));
        return types;
    }

    /// A property of an object as it is, which may differ from how it was defined; null if it was
    /// left out.
    public @Nullable Option property(String id, String name) {
        DiskAgent agent = agents.get(id);
        if (agent != null && name.equals("status")) {
            return agent.status();
        }
        ThrottleGroup group = throttleGroups.get(id);
        if (group == null) {
            return definitions.getOrDefault(id, Options.EMPTY).find(name);
        }
        Map<String, Option> limits = new TreeMap<>();
        ThrottleLimits.of(group.limits()).forEach((limit, value) -> limits.put(limit, new Option.Whole(value)));
        return name.equals("limits") ? new Options(limits) : limits.get(name.substring(2));
    }

    /// Changes a property of an object that is in use: the limits of a throttle group, of which
    /// those that are not given stay, or what has no effect.
    ///
    /// @throws IllegalArgumentException with one sentence if it cannot be changed
    public void change(String id, String property, Option value) throws BlockException {
        Options definition = definitions.getOrDefault(id, Options.EMPTY);
        ThrottleGroup group = throttleGroups.get(id);
        if (group != null && property.equals("limits")) {
            if (!(value instanceof Options changed) || !(property(id, property) instanceof Options present)) {
                throw new IllegalArgumentException("Invalid parameter type for 'limits', expected: object");
            }
            Map<String, Option> limits = new TreeMap<>(present.values());
            limits.putAll(changed.values());
            OptionReader options = new OptionReader("the object '%s'".formatted(id), new Options(limits));
            Limits read = ThrottleOpener.limits(options, "");
            options.finish();
            group.limit(read);
        } else if (type(definition).equals(ObjectType.IOTHREAD.label())) {
            definitions.put(id, definition.without(property).with(property, value));
        } else {
            throw new IllegalArgumentException("Property cannot be set after initialization");
        }
    }

    private static String type(Options definition) {
        return definition.find(TYPE) instanceof Text(String text) ? text : "";
    }

    /// Forgets an object. Whoever has found it keeps it.
    public void remove(String id) {
        definitions.remove(id);
        credentials.remove(id);
        authorizations.remove(id);
        throttleGroups.remove(id);
        secrets.remove(id);
        DiskAgent agent = agents.remove(id);
        if (agent != null) {
            agent.close();
        }
    }

    /// Defines one more, as `qom-type`, `id` and its properties say.
    ///
    /// @throws BlockException with one sentence if the definition is wrong
    public void add(Options tree) throws BlockException {
        String type = type(tree);
        OptionReader options = new OptionReader("the object '%s'".formatted(type), tree);
        String _ = options.text(TYPE);
        String id = options.text("id");
        if (has(id)) {
            throw options.invalid("the object ID '%s' is already in use".formatted(id));
        }
        try {
            define(ObjectType.of(type), id, options);
        } catch (IllegalArgumentException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
        options.finish();
        definitions.put(id, tree);
    }

    private void define(ObjectType type, String id, OptionReader options) throws BlockException {
        switch (type) {
            case TLS_CREDS_X509 -> credentials.put(id, x509(options));
            case TLS_CREDS_PSK -> credentials.put(id, psk(options));
            case AUTHZ_SIMPLE -> authorizations.put(id, TlsAuthorization.only(options.text("identity")));
            case AUTHZ_LIST -> authorizations.put(id, list(options));
            case AUTHZ_LIST_FILE -> authorizations.put(id, listFile(options));
            case THROTTLE_GROUP -> throttleGroups.put(id, throttleGroup(options));
            case REPAGENT -> agents.put(id, maker.start(options, this::credentials));
            case SECRET -> secrets.put(id, Secret.read(options, this::secret));
            case IOTHREAD -> checkIothread(options);
        }
    }

    /// Threads are not chosen here: what QEMU can be told of them is taken and has no effect.
    private static void checkIothread(OptionReader options) throws BlockException {
        for (String tuning : List.of(
                "poll-max-ns", "poll-grow", "poll-shrink", "aio-max-batch", "thread-pool-min", "thread-pool-max")) {
            long _ = options.number(tuning, 0, Long.MAX_VALUE, 0);
        }
    }

    /// QEMU's command line knows the limits by names that begin with `x-`; both are taken.
    private static ThrottleGroup throttleGroup(OptionReader options) throws BlockException {
        Limits limits = options.has("limits")
                ? ThrottleOpener.limits(options.group("limits"), "")
                : ThrottleOpener.limits(options, "x-");
        return new ThrottleGroup(limits);
    }

    private TlsCredentials x509(OptionReader options) throws BlockException {
        Endpoint endpoint = options.choice("endpoint", Endpoint.class, Endpoint.CLIENT);
        boolean verify = options.truth("verify-peer", true);
        boolean sanityCheck = options.truth("sanity-check", true);
        checkPriority(options);
        String password = options.textOrNull("passwordid");
        return TlsCredentials.x509(
                Path.of(options.text("dir")),
                endpoint,
                verify,
                password == null ? null : secret(password).text().toCharArray(),
                sanityCheck);
    }

    private static TlsCredentials psk(OptionReader options) throws BlockException {
        Endpoint endpoint = options.choice("endpoint", Endpoint.class, Endpoint.CLIENT);
        String user = options.textOrNull("username");
        checkPriority(options);
        return TlsCredentials.psk(
                Path.of(options.text("dir")), endpoint, user == null ? TlsCredentials.PSK_USERNAME_DEFAULT : user);
    }

    private static TlsAuthorization list(OptionReader options) throws BlockException {
        Policy otherwise = options.choice("policy", Policy.class, Policy.DENY);
        List<Rule> rules = new ArrayList<>();
        for (OptionReader rule : options.groups("rules")) {
            rules.add(new Rule(
                    rule.text("match"),
                    rule.choice("policy", Policy.class, Policy.DENY) == Policy.ALLOW,
                    rule.choice("format", Format.class, Format.EXACT) == Format.GLOB));
        }
        return TlsAuthorization.list(rules, otherwise == Policy.ALLOW);
    }

    /// The same from a JSON file, whose changes count for the next client.
    private static TlsAuthorization listFile(OptionReader options) throws BlockException {
        Path file = Path.of(options.text("filename"));
        boolean refresh = options.truth("refresh", true);
        ReloadedFiles<TlsAuthorization> list = new ReloadedFiles<>(List.of(file), () -> readList(file));
        try {
            TlsAuthorization first = list.current();
            return refresh ? identity -> current(list).allows(identity) : first;
        } catch (IOException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private static TlsAuthorization current(ReloadedFiles<TlsAuthorization> list) {
        try {
            return list.current();
        } catch (IOException e) {
            throw new IllegalStateException("it was read before", e);
        }
    }

    private static TlsAuthorization readList(Path file) throws IOException {
        String text = TextFile.read(file).text();
        try {
            OptionReader options = new OptionReader(file.toString(), JsonOptions.of(Json.parse(text)));
            TlsAuthorization read = list(options);
            options.finish();
            return read;
        } catch (IllegalArgumentException | IOException e) {
            String line = e.getCause() instanceof JsonProcessingException json && json.getLocation() != null
                    ? ", line " + json.getLocation().getLineNr()
                    : "";
            String reason = String.valueOf(e.getMessage()).replaceFirst(" \\((?:start marker|for \\w+ starting).*", "");
            throw new IOException("%s%s: invalid authorization list: %s".formatted(file, line, reason), e);
        }
    }

    /// What GnuTLS would let one choose is chosen here already.
    private static void checkPriority(OptionReader options) throws BlockException {
        String priority = options.textOrNull("priority");
        if (priority != null && !USUAL_PRIORITIES.contains(priority)) {
            throw options.invalid(("priority=%s is not supported: only TLS 1.3 and 1.2 with authenticated ciphers are "
                            + "offered. Omit it or write NORMAL")
                    .formatted(priority));
        }
    }
}
