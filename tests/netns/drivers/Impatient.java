import java.sql.*;
import java.util.*;

/** Takes pairs of a name and a URL. After a line of input, inserts each name with a query timeout and prints successes. */
public class Impatient {
    public static void main(String[] arguments) throws Exception {
        List<Thread> threads = new ArrayList<>();
        for (int i = 0; i < arguments.length; i += 2) {
            String name = arguments[i];
            Statement statement = DriverManager.getConnection(arguments[i + 1]).createStatement();
            statement.setQueryTimeout(1);
            threads.add(new Thread(() -> {
                try {
                    statement.execute("INSERT INTO t VALUES ('" + name + "')");
                    System.out.println(name);
                } catch (SQLException error) {
                    System.err.println(error);
                }
            }));
        }
        System.out.println("ready");
        System.in.read();
        threads.forEach(Thread::start);
    }
}
