/** Uses the example holder as a service would, and prints how many HTTP clients then run. */
public final class ManyHolders {
    private ManyHolders() {}

    public static void main(String[] args) throws Exception {
        for (int request = 0; request < 5; request++) {
            Holder.main(new String[] {args[0], "0"});
        }
        var threads = Thread.getAllStackTraces().keySet().stream().map(Thread::getName);
        System.out.println(threads.filter(name -> name.endsWith("-SelectorManager")).count());
    }
}
