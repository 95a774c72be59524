package dev.lockstep.cli;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import picocli.CommandLine.Help;
import picocli.CommandLine.Help.Ansi.Text;
import picocli.CommandLine.IHelpFactory;
import picocli.CommandLine.Model.ArgSpec;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;

/// The help of a command, with the headings and the guide of [HelpTopics]. Only `--help` loads those.
final class GroupedHelp extends Help {
    private static final String OWN = "Options";

    /// The most options that the synopsis lists. Beyond that it lists only the required ones.
    private static final int SYNOPSIS_OPTIONS_MAX = 8;

    static final class Factory implements IHelpFactory {
        @Override
        public Help create(CommandSpec command, ColorScheme colors) {
            return new GroupedHelp(command, colors);
        }
    }

    private GroupedHelp(CommandSpec command, ColorScheme colors) {
        super(command, colors);
    }

    @Override
    protected Text createDetailedSynopsisOptionsText(
            Collection<ArgSpec> done, Comparator<OptionSpec> order, boolean clustersFlags) {
        List<OptionSpec> options = commandSpec().options();
        if (options.size() <= SYNOPSIS_OPTIONS_MAX || !commandSpec().argGroups().isEmpty()) {
            return super.createDetailedSynopsisOptionsText(done, order, clustersFlags);
        }
        List<OptionSpec> required =
                options.stream().filter(OptionSpec::required).toList();
        return colorScheme()
                .text(" [OPTION...]")
                .concat(createDetailedSynopsisOptionsText(done, required, order, clustersFlags));
    }

    @Override
    public String optionListHeading(Object... parameters) {
        return "";
    }

    @Override
    public String optionListExcludingGroups(
            List<OptionSpec> options, Layout unused, Comparator<OptionSpec> order, IParamLabelRenderer labels) {
        List<OptionSpec> own = new ArrayList<>(options);
        own.removeIf(OptionSpec::hidden);
        Map<String, List<OptionSpec>> sections = new LinkedHashMap<>(Map.of(OWN, own));
        for (HelpTopics.Section section : HelpTopics.SECTIONS) {
            if (HelpTopics.applies(section.commands(), commandSpec().qualifiedName())) {
                for (String name : section.names()) {
                    OptionSpec option = commandSpec().optionsMap().get(name);
                    if (option != null && own.remove(option)) {
                        sections.computeIfAbsent(section.heading(), _ -> new ArrayList<>())
                                .add(option);
                    }
                }
            }
        }
        StringBuilder text = new StringBuilder();
        sections.forEach((heading, members) -> {
            if (!members.isEmpty()) {
                Layout layout = createDefaultLayout();
                layout.addOptions(members, labels);
                text.append('\n').append(heading).append(":\n").append(layout);
            }
        });
        return text.toString();
    }

    @Override
    public String footer(Object... parameters) {
        HelpTopics.Guide guide = HelpTopics.GUIDES.stream()
                .filter(it -> HelpTopics.applies(it.commands(), commandSpec().qualifiedName()))
                .findFirst()
                .orElseThrow();
        return super.footer(parameters) + "\nGuide: docs/" + guide.page()
                + ".md, installed in /usr/share/doc/lockstep.\n";
    }
}
