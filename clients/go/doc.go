// Package redlockd is the client of redlockd, a lock server that is used over HTTP.
//
//	var locks redlockd.Client // asks the gateways in REDLOCKD_SERVER
//
//	held, lease, err := locks.Lock(ctx, "accounts/7", redlockd.Wait(10*time.Second))
//	if err != nil {
//		return err
//	}
//	defer lease.Unlock()
//	result, err := db.ExecContext(held, "UPDATE account SET balance = $1, fence = $2 WHERE id = 7 AND fence <= $2", balance, lease.Token)
//	if err != nil {
//		return err
//	}
//	rows, err := result.RowsAffected()
//	if err == nil && rows == 0 {
//		return errors.New("a later holder has already written")
//	}
//	return err
//
// The client renews the lease in the background until [Lease.Unlock]. If it cannot, the context that [Client.Lock] returned ends
// a sixth of the TTL (five seconds at most) before another caller can get the lock. So do your work with that context.
//
// A process can freeze just before it writes, and wake up when another caller has the lock. No context can prevent that. Send the
// fencing token along with each write, and let the data refuse smaller ones.
package redlockd
