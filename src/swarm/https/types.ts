/** The JSON of `/skein/v1/https`. It has no imports, because the console's page loads it too. */

export type DomainState = "valid" | "pending" | "waiting-for-dns" | "failed" | "expired" | "duplicate" | "disabled";

/** A domain with several paths has one for each. */
export interface DomainStatus {
  readonly domain: string;
  /** A prefix such as `/api`. It is absent for the whole domain. */
  readonly path?: string;
  /** The domain to which the requests are redirected. */
  readonly redirect?: string;
  /** The secret that has the domain's users. */
  readonly password?: string;
  /** Why the password admits no request, or which label of the domain's services is ignored. */
  readonly labelProblem?: string;
  readonly service: string;
  readonly serviceId: string;
  readonly port: number;
  /** The secret that has the certificate. It is absent if the certificate comes from the CA. */
  readonly secret?: string;
  readonly state: DomainState;
  /** Why there is no valid certificate, or why a valid one was not renewed. */
  readonly reason: string;
  /** Times are in milliseconds since the epoch. */
  readonly certificate?: CertificateFacts;
  /** The certificate is valid, but should have been replaced by now. */
  readonly isOverdue: boolean;
  /** When a failed order is tried again. */
  readonly retryAt?: number;
  /** Only with `probe`: why the proxy cannot reach the service, and the remedy. */
  readonly unreachable?: string;
}

export interface CertificateFacts {
  readonly serial: string;
  readonly issuer: string;
  readonly notBefore: number;
  readonly notAfter: number;
}

/** The choices of `skein https enable`. */
export interface HttpsOptions {
  readonly email: string;
  /** The URL of the CA's ACME directory. */
  readonly directory: string;
  /** The PEM certificates that sign the directory's own certificate; "" for the host's. */
  readonly directoryCa: string;
  /** "" for this version's default. */
  readonly image: string;
  readonly constraints: readonly string[];
  readonly trustedProxies: readonly string[];
}

export interface HttpsStatus {
  readonly enabled: boolean;
  /** HTTPS was not disabled, but the proxy's service has been removed. */
  readonly isProxyMissing: boolean;
  /** HTTPS is enabled, but no task of the proxy runs. */
  readonly isProxyDown: boolean;
  /** Absent if HTTPS was never enabled. */
  readonly options?: HttpsOptions;
  readonly proxyServiceId: string;
  /** The proxies to which the leader fails to deliver the current configuration. */
  readonly outdatedProxies: readonly { readonly nodeId: string; readonly node: string; readonly reason: string }[];
  /** Only with `probe`: the number of running proxies, and how many of them serve the current configuration. */
  readonly proxies?: { readonly running: number; readonly current: number };
  readonly domains: readonly DomainStatus[];
}

/** What `enable` would do. */
export interface HttpsPlan {
  readonly options: HttpsOptions;
  readonly image: string;
  readonly isUpdate: boolean;
  /** The URL of the CA's terms of service; "" if it names none or was not reached. */
  readonly terms: string;
  readonly warnings: readonly string[];
}

export interface HttpsEnabled {
  readonly serviceId: string;
  readonly encryption: "none" | "esp" | "wireguard";
  /** Why the proxy's network is not encrypted. */
  readonly reason: string;
  readonly warnings: readonly string[];
}

export interface FirstPage {
  readonly url: string;
  readonly service: string;
  /** After the redirects within the domain; 0 if no response arrived in time. */
  readonly status?: number;
  /** Why no proxy could be asked. */
  readonly error?: string;
}
