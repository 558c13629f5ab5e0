import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.text.BreakIterator;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.TreeSet;
import java.util.zip.ZipFile;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.StopwordAnalyzerBase;
import org.apache.lucene.analysis.gl.GalicianAnalyzer;
import org.apache.lucene.analysis.nl.DutchAnalyzer;

/** Writes the word lists and tables of crates/text_analysis/data, whose NOTICE credits them. Usage: Tables DIRECTORY */
final class Tables {
    public static void main(String[] arguments) throws Exception {
        Path data = Path.of(arguments[0]);
        for (var language : Analyzers.languages()) {
            var words = new TreeSet<String>();
            var set = language.analyzer() instanceof StopwordAnalyzerBase base
                ? base.getStopwordSet() : DutchAnalyzer.getDefaultStopSet();
            set.forEach(word -> words.add(new String((char[]) word)));
            words.removeIf(word -> !word.matches("\\S+"));
            write(data.resolve("stop_words/" + language.name() + ".txt"), words);
        }
        write(data.resolve("ascii_folding.txt"), asciiFoldings());
        write(data.resolve("top_level_domains.txt"), domains());
        write(data.resolve("thai_words.txt"), thaiWords());
        writeGalicianRules(data.resolve("galician_suffixes.txt"));
    }

    private static String wrap(Iterable<String> words) {
        return (String.join(" ", words) + " ").replaceAll("(.{1,119}|\\S+) ", "$1\n");
    }

    private static void write(Path file, Iterable<String> words) throws IOException {
        Files.writeString(file, wrap(words));
    }

    /** The filter's output for each character that it changes, as hexadecimal code points. */
    private static List<String> asciiFoldings() throws IOException {
        Analyzer analyzer = Analyzers.chain("keyword").addTokenFilter("asciiFolding").build();
        var entries = new ArrayList<String>();
        for (int code = 0; code < 0x20000; code++) {
            String text = Character.toString(code);
            String folded = Analyzers.tokens(analyzer, text).get(0).term();
            if (!folded.equals(text)) {
                var codes = folded.codePoints().mapToObj(Integer::toHexString).toList();
                entries.add(Integer.toHexString(code) + "=" + String.join(",", codes));
            }
        }
        return entries;
    }

    /** The top-level domains that the tokenizer recognizes, among those that Java knows. */
    private static TreeSet<String> domains() throws IOException {
        Analyzer analyzer = Analyzers.chain("uax29UrlEmail").build();
        var domains = new TreeSet<String>();
        try (var list = new ZipFile(System.getProperty("java.home") + "/lib/security/public_suffix_list.dat")) {
            for (var entry : Collections.list(list.entries())) {
                if (Analyzers.tokens(analyzer, "a@b." + entry.getName()).size() == 1) {
                    domains.add(entry.getName());
                }
            }
        }
        return domains;
    }

    /** Each word is preceded by the number of characters that it shares with the previous word, and omits them. */
    private static List<String> thaiWords() throws ReflectiveOperationException {
        var iterator = BreakIterator.getWordInstance(Locale.forLanguageTag("th"));
        var field = iterator.getClass().getDeclaredField("dictionary");
        field.setAccessible(true);
        Method next = field.getType().getDeclaredMethod("getNextStateFromCharacter", int.class, int.class);
        next.setAccessible(true);
        var words = new ArrayList<String>();
        collectWords(field.get(iterator), next, 0, "", words);
        var entries = new ArrayList<String>();
        String previous = "";
        for (String word : words) {
            int shared = java.util.Arrays.mismatch(previous.toCharArray(), word.toCharArray());
            entries.add(shared + word.substring(shared));
            previous = word;
        }
        return entries;
    }

    private static void collectWords(Object trie, Method next, int state, String prefix, List<String> words)
            throws ReflectiveOperationException {
        if ((short) next.invoke(trie, state, (int) ' ') == -1) {
            words.add(prefix);
        }
        for (char letter = 0xe01; letter <= 0xe4e; letter++) {
            short child = (short) next.invoke(trie, state, (int) letter);
            if (child != 0 && child != -1) {
                collectWords(trie, next, child, prefix + letter, words);
            }
        }
    }

    /** One paragraph for each step, in the notation of crates/text_analysis/src/stem/suffixes.rs. */
    private static void writeGalicianRules(Path file) throws IOException {
        var steps = new ArrayList<List<String>>();
        boolean wholeWords = false;
        try (var resource = GalicianAnalyzer.class.getResourceAsStream("galician.rslp")) {
            for (String line : new String(resource.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
                String[] fields = line.replaceAll("[{}\";\\s]", "").split(",");
                if (line.startsWith("{")) {
                    steps.add(new ArrayList<>());
                    wholeWords = fields[2].equals("1");
                } else if (line.strip().startsWith("{")) {
                    var step = steps.get(steps.size() - 1);
                    step.add("stem>" + (Integer.parseInt(fields[1]) - 1));
                    step.add(fields[0] + (fields.length > 2 && !fields[2].isEmpty() ? "=" + fields[2] : ""));
                    for (int at = 3; at < fields.length; at++) {
                        step.add((wholeWords ? "!" : "!-") + fields[at]);
                    }
                }
            }
        }
        Files.writeString(file, String.join("\n", steps.stream().map(Tables::wrap).toList()));
    }
}
