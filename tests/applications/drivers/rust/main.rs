//! tokio-postgres has no pool, so each client keeps one connection. See workload.py for the operations and the output.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, io, thread};
use tokio_postgres::{Client, Error, NoTls};

static OVER: AtomicBool = AtomicBool::new(false);

async fn operate(kept: &mut Option<Client>, client: usize, number: u32, answers: &mut Vec<String>) -> Result<(), Error> {
    if kept.is_none() {
        let (new, connection) = tokio_postgres::connect(&env::var("DATABASE_URL").unwrap(), NoTls).await?;
        tokio::spawn(connection);
        *kept = Some(new);
    }
    let connection = kept.as_mut().unwrap();
    let [read, write] = ["READ", "WRITE"].map(|name| env::var(name).unwrap().replace("{client}", &client.to_string()));
    let key = number.to_string();
    match number % 3 {
        0 => answers.push(connection.query_one(&read, &[&key]).await?.get(0)),
        1 => answers.push(connection.query_one(&write, &[&key]).await?.get(0)),
        _ => {
            let transaction = connection.transaction().await?;
            answers.push(transaction.query_one(&write, &[&key]).await?.get(0));
            answers.push(transaction.query_one(&read, &[&key]).await?.get(0));
            transaction.commit().await?;
        }
    }
    Ok(())
}

async fn work(client: usize, pause: Duration) {
    let mut connection = None;
    for number in (0..).take_while(|_| !OVER.load(Ordering::Relaxed)) {
        let mut answers = Vec::new();
        let mut problem = String::new();
        if let Err(error) = operate(&mut connection, client, number, &mut answers).await {
            problem = error.to_string().replace('\n', " ");
            connection = None;
        }
        println!("{client}\t{number}\t{}\t{problem}", answers.join(" "));
        tokio::time::sleep(pause).await;
    }
}

fn main() {
    thread::spawn(|| {
        io::copy(&mut io::stdin(), &mut io::sink()).unwrap();
        OVER.store(true, Ordering::Relaxed);
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut clients = Vec::new();
    for (client, pause) in env::var("PAUSES_MS").unwrap().split(' ').enumerate() {
        clients.push(runtime.spawn(work(client, Duration::from_millis(pause.parse().unwrap()))));
    }
    for client in clients {
        runtime.block_on(client).unwrap();
    }
}
